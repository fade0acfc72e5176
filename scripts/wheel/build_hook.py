"""Hatchling hook that nests the product under one package, `dayfly`.

Installed as they are, top-level names such as `node` and `validator` would clash with other distributions and
with the application's own. So the wheel has `dayfly/node` and so on, with the imports rewritten. An editable
install uses the source unchanged.
"""

import ast
import shutil
import sys
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface

PACKAGES = ("api", "cluster", "eventbus", "node", "storage", "validator")


class OnePackage(BuildHookInterface[Any]):
    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        # pip builds before it compares `requires-python`, and an older Python cannot parse the product.
        if sys.version_info < (3, 15):  # noqa: UP036
            sys.exit(
                f"Dayfly needs Python 3.15 or newer, and this is {sys.version_info[0]}.{sys.version_info[1]};"
                ' see "Move to Python 3.15" in docs/upgrade.md'
            )
        if version == "editable":
            return
        self._folder = TemporaryDirectory(prefix="dayfly-wheel-")
        package = Path(self._folder.name)
        ignore = shutil.ignore_patterns("__pycache__")
        shutil.copytree(Path(self.root, "dayfly"), package, ignore=ignore, dirs_exist_ok=True)
        for top in PACKAGES:
            shutil.copytree(Path(self.root, top), package / top, ignore=ignore)
        for file in package.rglob("*.py"):
            file.write_bytes(with_new_imports(file.read_bytes(), file.relative_to(package)))
        build_data["force_include"][str(package)] = "dayfly"

    def finalize(self, version: str, build_data: dict[str, Any], artifact_path: str) -> None:
        if version != "editable":
            self._folder.cleanup()


def with_new_imports(source: bytes, path: Path) -> bytes:
    """Prefix our `from` imports with `dayfly.`. Raises ValueError for a plain `import` of our packages."""
    lines = source.splitlines(keepends=True)
    places: list[tuple[int, int]] = []
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.ImportFrom) and node.level == 0 and _is_ours(node.module or ""):
            places.append((node.lineno - 1, node.col_offset + len("from ")))
        elif isinstance(node, ast.Import) and any(_is_ours(alias.name) for alias in node.names):
            statement = ast.unparse(node)
            raise ValueError(f"{path}:{node.lineno}: write `from ... import ...` instead of `{statement}`")
    for row, column in sorted(places, reverse=True):  # from the end, so that offsets stay valid
        lines[row] = lines[row][:column] + b"dayfly." + lines[row][column:]
    return b"".join(lines)


def _is_ours(module: str) -> bool:
    return module.partition(".")[0] in PACKAGES
