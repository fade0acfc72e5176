"""Check the JavaScript of the dashboard and the examples with Prettier, oxlint and `tsc --checkJs`.

`.ci/install` installs them. With `--format`, Prettier first rewrites the modules.
"""

import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
STATIC = "api/apps/dashboard/static"
EXAMPLES = "docs/examples"
TOOLS = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "dayfly-tests/node_modules/.bin"

PRETTIER = ("prettier", "--no-config", "--print-width=110", "--log-level=warn")
OXLINT = ("oxlint", "--deny-warnings", "--deny=eqeqeq", "--deny=no-var", "--deny=no-eval")
# Parameters need no JSDoc types.
TSC = ("tsc", "--allowJs", "--checkJs", "--noEmit", "--strict", "--noImplicitAny", "false")
TSC += ("--target", "es2023", "--module", "preserve", "--moduleDetection", "force")


def _run(command: tuple[str, ...], modules: list[str], folder: str | Path) -> bool:
    return subprocess.call([TOOLS / command[0], *command[1:], *modules], cwd=folder) == 0


def _modules(root: Path) -> list[str]:
    files = [*(root / STATIC).rglob("*.*js"), *(root / EXAMPLES).glob("*.*js")]
    return [file.relative_to(root).as_posix() for file in sorted(files)]


def check(root: Path) -> bool:
    """Print the faults of the checkout `root`, and return whether it has none."""
    modules = _modules(root)
    with tempfile.TemporaryDirectory() as folder:
        # tsc follows imports into the vendored libraries, and only a comment in a file exempts that file.
        # So the tools read a copy, which has the libraries where the node serves them.
        static = shutil.copytree(root / STATIC, Path(folder, STATIC))
        if (root / EXAMPLES).exists():
            shutil.copytree(root / EXAMPLES, Path(folder, EXAMPLES))
        for file in (root / "api/apps/dashboard/vendor").glob("*.js"):
            (static / file.name).write_bytes(b"// @ts-nocheck\n" + file.read_bytes())
        passed = [_run(command, modules, folder) for command in ((*PRETTIER, "--check"), OXLINT, TSC)]
    print(f"checked {len(modules)} modules")
    return all(passed)


if __name__ == "__main__":
    if missing := [tool for tool, *_ in (PRETTIER, OXLINT, TSC) if not (TOOLS / tool).exists()]:
        sys.exit(f"not installed: {', '.join(missing)}; run .ci/install")
    if sys.argv[1:] == ["--format"]:
        _run((*PRETTIER, "--write"), _modules(ROOT), ROOT)
    elif sys.argv[1:]:
        sys.exit("usage: check_javascript.py [--format]")
    sys.exit(0 if check(ROOT) else 1)
