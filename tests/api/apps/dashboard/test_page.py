"""How the node serves the dashboard: security headers, caching, and only the files that belong to it."""

import re
from collections.abc import Iterator
from hashlib import sha256

import pytest

from api.apps.dashboard.page import VENDOR
from tests.api.nodes import lone_node
from tests.processes import NodeProcess

POLICY = {
    "default-src": ["'self'"],
    "base-uri": ["'none'"],
    "form-action": ["'none'"],
    "frame-ancestors": ["'none'"],
    "object-src": ["'none'"],
    "img-src": ["'self'", "data:"],
    "require-trusted-types-for": ["'script'"],
    "trusted-types": ["'none'"],
}
"""The complete content security policy. A missing or an additional rule could allow an attack."""

REFERENCE_POLICY = {
    "default-src": ["'self'"],
    "script-src": ["'none'"],
    "base-uri": ["'none'"],
    "form-action": ["'none'"],
    "frame-ancestors": ["'none'"],
    "object-src": ["'none'"],
}

ALWAYS = {
    "x-content-type-options": "nosniff",
    "referrer-policy": "no-referrer",
    "cross-origin-opener-policy": "same-origin",
    "cache-control": "no-cache",
}


def policy(text: str) -> dict[str, list[str]]:
    """Parse a content security policy. No directive may appear twice, because browsers ignore the second."""
    directives = [part.split() for part in text.split(";")]
    read = {name: values for name, *values in directives}
    assert len(read) == len(directives)
    return read


@pytest.fixture(scope="module", name="node")
def served() -> Iterator[NodeProcess]:
    """Run one node without peers."""
    with lone_node() as node:
        yield node


@pytest.mark.parametrize(
    ("path", "media_type", "allowed"),
    [
        ("/", "text/html; charset=utf-8", POLICY),
        ("/static/main.js", "text/javascript; charset=utf-8", POLICY),
        ("/static/base.css", "text/css; charset=utf-8", POLICY),
        ("/docs", "text/html; charset=utf-8", REFERENCE_POLICY),
        ("/openapi.json", "application/json", REFERENCE_POLICY),
    ],
)
def test_every_page_is_served_with_a_policy_that_lets_nothing_else_in(
    node: NodeProcess, path: str, media_type: str, allowed: dict[str, list[str]]
) -> None:
    """Each page has exactly the expected security policy, and an unchanged page is not sent again."""
    page = node.ask("GET", path)
    assert (page.status, page.headers["content-type"]) == (200, media_type)
    again = node.ask("GET", path, if_none_match=page.headers["etag"])
    assert (again.status, again.body) == (304, b"")
    for answer in (page, again):
        assert policy(answer.headers["content-security-policy"]) == allowed
        assert {name: answer.headers[name] for name in ALWAYS} == ALWAYS


def test_the_page_needs_nothing_that_the_policy_forbids(node: NodeProcess) -> None:
    """The dashboard has no inline scripts or styles, and loads nothing from other hosts."""
    page = node.ask("GET", "/").body.decode()
    assert not re.search(r"<style|\bstyle=|\bon[a-z]+=|javascript:|<base|<iframe|<object|<embed", page)
    assert set(re.findall(r"<script[^>]*>([^<]*)</script>", page)) == {""}
    sources = re.findall(r"<script[^>]* src=\"([^\"]*)\"|<link[^>]* href=\"([^\"]*)\"", page)
    assert len(sources) == page.count("<script") + page.count("<link")
    assert all("".join(source).startswith("/static/") for source in sources)


@pytest.mark.parametrize(
    "path", ["/static/none.js", "/static/../page.py", "/static/%2e%2e/page.py", "/static/index.html"]
)
def test_an_unknown_file_is_404(node: NodeProcess, path: str) -> None:
    """No spelling of the path reaches a file outside the folder of the dashboard."""
    missing = node.ask("GET", path)
    assert (missing.status, missing.json()["code"]) == (404, "not-found")


@pytest.mark.parametrize("name", ["markdown-it.js", "gemoji.js"])
def test_a_library_is_served_as_its_readme_says(node: NodeProcess, name: str) -> None:
    served = node.ask("GET", f"/static/{name}").body
    assert f"{sha256(served).hexdigest()}  {name}" in (VENDOR / "README.md").read_text()
