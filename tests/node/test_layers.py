"""The packages of `node` that make alerts import each other in one direction only."""

import ast
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]

# Which of these parts each may import. `node` is node/node.py, which joins them all.
ALLOWED = {
    "plans": set(),
    "values": set(),
    "client": set(),
    "checks": {"plans"},
    "members": {"plans", "checks"},
    "notify": {"plans", "checks", "members"},
    "scheduling": {"plans", "checks", "values"},
}
PARTS = {*ALLOWED, "node"}


def parts_imported_by(path):
    names = []
    for statement in ast.walk(ast.parse(path.read_text(encoding="utf-8"))):
        if isinstance(statement, ast.Import):
            names += [alias.name for alias in statement.names]
        elif isinstance(statement, ast.ImportFrom):
            names += [f"{statement.module}.{alias.name}" for alias in statement.names]
    names = [name.replace(".apps.alerts.", ".").replace(".apps.", ".") for name in names]
    return {name.split(".")[1] for name in names if name.startswith("node.")} & PARTS


@pytest.mark.parametrize("part", ALLOWED)
def test_no_import_leads_back_up(part):
    paths = sorted((ROOT / "node").glob(f"**/{part}/**/*.py"))
    assert paths
    for path in paths:
        assert parts_imported_by(path) - {part} <= ALLOWED[part], path
