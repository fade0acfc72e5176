"""Check the dashboard's JavaScript with oxlint and `tsc --checkJs`. `.ci/install` installs both.

Every module is checked, except the older ones in `.ci/unchecked-javascript.txt`. A module must leave that
list when it is rewritten, which means that most of its lines are not in the last release.
"""

import os
import shutil
import subprocess
import sys
import tempfile
import zipfile
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
STATIC = "api/dashboard/static"
UNCHECKED = ".ci/unchecked-javascript.txt"
TOOLS = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "dayfly-tests/node_modules/.bin"

OXLINT = ("oxlint", "--deny-warnings", "--deny=eqeqeq", "--deny=no-var", "--deny=no-eval")
# Parameters need no JSDoc types, because the older modules that a new one calls have none.
TSC = ("tsc", "--allowJs", "--checkJs", "--noEmit", "--strict", "--noImplicitAny", "false")
TSC += ("--target", "es2023", "--module", "preserve", "--moduleDetection", "force")


def wrongly_listed(root: Path, unchecked: set[str]) -> list[str]:
    """Return the listed modules that are gone, new or rewritten."""
    (wheel,) = (ROOT / "tests/releases").glob("*.whl")
    wrong = []
    with zipfile.ZipFile(wheel) as release:
        for name in sorted(unchecked):
            before = set(_lines(zipfile.Path(release, f"dayfly/{STATIC}/{name}")))
            lines = _lines(root / STATIC / name)
            if 2 * sum(line in before for line in lines) <= len(lines):
                wrong.append(name)
    return wrong


def _lines(file: Path | zipfile.Path) -> list[str]:
    """Return the lines that have a word. Any two versions share lines such as `}`."""
    lines = file.read_text(encoding="utf-8").splitlines() if file.exists() else []
    return [line.strip() for line in lines if any(map(str.isalpha, line))]


def check(root: Path) -> bool:
    """Print the faults of the checkout `root`, and return whether it has none."""
    listed = (root / UNCHECKED).read_text().splitlines()
    unchecked = {line for line in listed if line and not line.startswith("#")}
    wrong = wrongly_listed(root, unchecked)
    for name in wrong:
        print(f"{name} is new, rewritten or gone: remove it from {UNCHECKED}", flush=True)
    with tempfile.TemporaryDirectory() as folder:
        # tsc follows imports, and only a comment in a file exempts that file, so the tools read a copy.
        static = shutil.copytree(root / STATIC, Path(folder, STATIC))
        shutil.copytree(root / "api/dashboard/vendor", static / "vendor")  # where the node serves it
        checked = []
        for file in sorted(static.rglob("*.*js")):
            name = file.relative_to(static).as_posix()
            if name in unchecked or name.startswith("vendor/"):
                file.write_bytes(b"// @ts-nocheck\n" + file.read_bytes())
            else:
                checked.append(f"{STATIC}/{name}")
        codes = [
            subprocess.call([TOOLS / tool, *flags, *checked], cwd=folder) for tool, *flags in (OXLINT, TSC)
        ]
    print(f"checked {len(checked)} modules; {len(unchecked)} older ones are exempt")
    return not wrong and not any(codes)


if __name__ == "__main__":
    if missing := [tool for tool, *_ in (OXLINT, TSC) if not (TOOLS / tool).exists()]:
        sys.exit(f"not installed: {', '.join(missing)}; run .ci/install")
    sys.exit(0 if check(ROOT) else 1)
