"""Whatever `send --exclude` names stays on the machine."""

import pytest

from dayfly.cli.folders.walk import walk
from tests.api.nodes import lone_node
from tests.dayfly.cli.folders.trees import write
from tests.dayfly.commands import dayfly


def test_patterns_exclude_names_paths_and_folders(tmp_path):
    kept = ["a.txt", "b/cache", "b/top", "b/build/x"]
    write(tmp_path, dict.fromkeys([*kept, ".git/c", "b/.git", "b/x.tmp", "cache/x", "top", "build/x"], b""))
    (tmp_path / "link.tmp").symlink_to("a.txt")
    tree = walk(tmp_path, "", [".git", "*.tmp", "cache/", "/top", "build/x"])
    assert (sorted(tree.files), tree.left_out) == (sorted(kept), {})
    assert sorted(folder.path for folder in tree.folders) == ["", "b", "b/build", "build"]


@pytest.mark.parametrize(
    ("pattern", "left_out"),
    [
        ("**/.env", [".env", "a/.env", "a/b/.env"]),
        ("./**/.env", [".env", "a/.env", "a/b/.env"]),
        ("**/@*/", ["@top/x", "a/@sub/x"]),
        ("a/**/.env", ["a/.env", "a/b/.env"]),
        ("**/a/**/.env", ["a/.env", "a/b/.env"]),
        ("*/.env", ["a/.env", "a/b/.env"]),
        ("a**/.env", ["a/.env", "a/b/.env"]),
        ("a/**/", ["a/@sub/x", "a/b/.env"]),
    ],
)
def test_two_stars_between_slashes_also_match_no_folder(tmp_path, pattern, left_out):
    paths = [".env", "a.env", "@file", "@top/x", "a/.env", "a/@sub/x", "a/b/.env"]
    write(tmp_path, dict.fromkeys(paths, b""))
    assert sorted(set(paths) - set(walk(tmp_path, "", [pattern]).files)) == left_out


@pytest.mark.parametrize(
    ("pattern", "secret"),
    [
        ("[OLD]", "[OLD]/f"),
        ("Photos [2024]", "Photos [2024]/f"),
        ("app/[slug]", "app/[slug]/f"),
        ("[a-c].txt", "b.txt"),
        ("B\u00fcro", "Bu\u0308ro/pay.txt"),
        ("Bu\u0308ro/", "B\u00fcro/pay.txt"),
        ("ex/keep", "keep/a"),
        ("./ex/keep/", "keep/a"),
        ("ex/*.key", "a/b.key"),
        ("**/ex/keep", "keep/a"),
        ("{home}/ex/keep/a", "keep/a"),
        ("~/ex/keep", "keep/a"),
        ("ex/inner", "ex/inner"),
    ],
)
def test_a_pattern_keeps_at_home_what_it_names(tmp_path, monkeypatch, pattern, secret):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("HOME", str(tmp_path))
    write(tmp_path / "ex", {secret: b"", "public": b"", "other/keep/a": b""})
    tree = walk(tmp_path / "ex", "", [pattern.format(home=tmp_path)])
    assert sorted(tree.files) == ["other/keep/a", "public"]


@pytest.fixture(scope="module")
def node():
    with lone_node() as node:
        yield node.wait_ready()


ALL = "a.key c.txt lib src"


@pytest.mark.parametrize(
    ("paths", "patterns", "sent", "named"),
    [
        (ALL, "*.key lib", "c.txt src/s src/t", "a.key, lib"),
        (ALL, "src/s /lib/ c.txt/", "a.key c.txt src/t", "lib"),
        (ALL, "*/s /t", "a.key c.txt lib/n", ""),
        ("c.txt lib/n src/s", "lib", "c.txt s", "lib/n"),
        ("src/s src/t", "src/s", "t", "src/s"),
        ("c.txt", "*.key", "c.txt", ""),
        (".config", ".*", ".config/a .config/b", ""),
        (".config/a .config/b", ".*", "a b", ""),
    ],
)
def test_patterns_apply_to_the_arguments_too(node, tmp_path, paths, patterns, sent, named):
    files = ["a.key", "c.txt", "lib/n", "src/s", "src/t", ".config/a", ".config/b"]
    write(tmp_path, dict.fromkeys(files, b"x"))
    prefix = f"{tmp_path.name}/"
    options = [f"--exclude={pattern}" for pattern in patterns.split()]
    done = dayfly("send", *paths.split(), *options, "--prefix", prefix, "--node", node.url, cwd=tmp_path)
    assert (done.code, done.err.partition("left out by --exclude: ")[2].strip()) == (0, named)
    names = [*files, *"abnst"]
    held = [name for name in names if node.ask("GET", f"/v1/files/{prefix}{name}").status == 200]
    assert sorted(held) == sent.split()


@pytest.mark.parametrize(("paths", "why"), [(["a.key"], "leaves nothing to send"), (["-"], "a pipe")])
def test_a_pattern_that_cannot_be_followed_is_refused(node, tmp_path, paths, why):
    write(tmp_path, {"a.key": b"x"})
    done = dayfly("send", *paths, "--exclude=*.key", "--node", node.url, cwd=tmp_path)
    assert (done.code, why in done.err) == (2, True)
