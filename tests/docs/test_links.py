"""Links, anchors and paths in the docs lead somewhere."""

import re

import pytest

from tests.processes import ROOT

PAGES = sorted(
    page
    for pattern in ("*.md", "docs/**/*.md", "scripts/**/*.md", "tests/**/*.md")
    for page in ROOT.glob(pattern)
)
each_page = pytest.mark.parametrize("page", PAGES, ids=lambda page: str(page.relative_to(ROOT)))


def prose(page):
    return re.sub(r"^ *```.*?^ *```", "", page.read_text(), flags=re.MULTILINE | re.DOTALL)


def anchors(page):
    """Return the anchors that GitHub gives to the headings."""
    headings = re.findall(r"^#+ (.+)", prose(page), re.MULTILINE)
    return {re.sub(r"[^\w\- ]", "", heading.lower()).replace(" ", "-") for heading in headings}


def resolves(page, link):
    path, _, anchor = link.partition("#")
    target = page.parent / path if path else page
    return target.exists() and (not anchor or anchor in anchors(target))


@each_page
def test_links_and_their_anchors_exist(page):
    links = re.findall(r"\]\(([^)\s]+)[^)]*\)", prose(page))
    assert [link for link in links if "://" not in link and not resolves(page, link)] == []


@each_page
def test_source_files_that_are_named_exist(page):
    named = re.findall(
        r"`((?:api|cluster|eventbus|node|scripts|storage|tests|validator)/[\w/.]+)", page.read_text()
    )
    assert [path for path in named if not (ROOT / path).exists()] == []


def shipped_files():
    """Yield the product's own source, scripts, deploy files and examples."""
    packages = ["api", "cluster", "dayfly", "eventbus", "node", "storage", "validator"]
    for folder in [*packages, "scripts", "docs/examples"]:
        for path in (ROOT / folder).rglob("*"):
            if path.is_file() and not {"vendor", "__pycache__"} & set(path.parts):
                yield path


def test_pages_and_anchors_that_the_product_names_exist():
    named = set()
    for path in shipped_files():
        text = path.read_text(errors="replace")
        links = re.findall(r"(?<![\w/.-])(?:docs/[\w/-]+|[A-Z]{4,})\.md(?:#[\w-]+)?", text)
        named.update((str(path.relative_to(ROOT)), link) for link in links)
    assert ("scripts/deploy/dayfly.service", "docs/deploy/systemd.md") in named
    assert [(path, link) for path, link in sorted(named) if not resolves(ROOT / "README.md", link)] == []


def test_decisions_and_examples_that_the_product_names_exist():
    """A comment may name a decision by its number alone."""
    named = set()
    for path in shipped_files():
        text = path.read_text(errors="replace")
        named.update(re.findall(r"docs/(?:[\w/]+/\d{4}|examples/\w+\.\w+)", text))
    assert "docs/contributing/decisions/0004" in named
    assert [start for start in sorted(named) if not any(ROOT.glob(f"{start}*"))] == []
