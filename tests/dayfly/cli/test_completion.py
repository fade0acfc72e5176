"""After the line from docs/install.md, the Tab key completes the command in a shell."""

import re
import shutil
from pathlib import Path

import pytest

from tests.dayfly.terminals import in_terminal
from tests.installed import Installed
from tests.processes import ROOT, wait_until

(SETUP,) = re.findall(r"^eval .*bash_source.*$", (ROOT / "docs" / "install.md").read_text(), re.MULTILINE)
PROMPT = "ready> "


@pytest.mark.skipif(shutil.which("bash") is None, reason="bash is not installed")
@pytest.mark.heavy
def test_tab_completes_commands_options_and_files_in_bash(installed: Installed, tmp_path: Path) -> None:
    """Three presses of Tab complete the name of a command, of an option and of a file."""
    key, plain = tmp_path / "cluster.key", tmp_path / "inputrc"
    key.touch()
    plain.write_text("set enable-bracketed-paste off\n")  # it would write control sequences around the prompt
    environment = installed.environment | {"PS1": PROMPT, "INPUTRC": str(plain)}
    with in_terminal(["/usr/bin/env", "bash", "--norc", "--noprofile", "-i"], environment) as terminal:

        def type_and_wait(keys: str, shown: str) -> None:
            terminal.press(keys)
            wait_until(lambda: terminal.shown.endswith(shown), f"bash shows {shown!r}")

        type_and_wait("", PROMPT)
        type_and_wait(f"{SETUP}\n", f"\n{PROMPT}")
        type_and_wait("dayfly dem\t", "dayfly demo ")
        type_and_wait("--key-f\t", "--key-file ")
        type_and_wait(f"{tmp_path}/clus\t", f"{key} ")
