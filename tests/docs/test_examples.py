"""Run the examples in `docs/examples` and check what they print."""

import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests.api.nodes import lone_node
from tests.installed import Installed
from tests.processes import ROOT

EXAMPLES = ROOT / "docs" / "examples"


def run_in_checkout(name: str, *arguments: str) -> str:
    """Run an example that uses modules of the checkout, and return what it prints."""
    command = [sys.executable, str(EXAMPLES / name), *arguments]
    return subprocess.run(
        command, env={"PYTHONPATH": str(ROOT)}, capture_output=True, text=True, check=True
    ).stdout


@pytest.mark.heavy
def test_what_one_example_publishes_another_follows(installed: Installed, tmp_path: Path) -> None:
    """`follow.py` prints the two lines that `publish.py` posted. Both use an installed Dayfly."""
    with lone_node() as node:
        publish = ["python", str(EXAMPLES / "publish.py"), node.url, "hosts/web"]
        assert installed.run(*publish, folder=tmp_path, typed="up\nbusy\n").count("stored") == 2
        with subprocess.Popen(
            ["python", EXAMPLES / "follow.py", node.url, "hosts/"],
            env=installed.environment,
            stdout=subprocess.PIPE,
            text=True,
        ) as following:
            assert following.stdout is not None
            lines = {following.stdout.readline(), following.stdout.readline()}
            following.terminate()
    assert lines == {"hosts/web/0: up\n", "hosts/web/1: busy\n"}


@pytest.mark.heavy
def test_a_validator_of_your_own() -> None:
    """The example validator accepts JSON. For other texts it says what is wrong."""
    refused, listed = run_in_checkout("only_json.py", '{"celsius": 21.4}', "hello").splitlines()
    assert refused.startswith("hello: refused (invalid-record): the validator only-json refuses")
    assert "the text is not JSON" in refused
    assert listed == """the second node has ['{"celsius": 21.4}']"""


@pytest.mark.heavy
def test_the_engine_driven_by_hand() -> None:
    """In the example, a record that is posted to one node arrives at the other."""
    assert run_in_checkout("engine_by_hand.py").endswith("b holds ['hello']\n")


@pytest.mark.parametrize("example", sorted(EXAMPLES.glob("*.py")), ids=lambda path: path.name)
def test_every_example_shows_how_to_run_it(example: Path) -> None:
    """The first lines of each example contain a command that runs it."""
    text = example.read_text()
    python = "python" if "from dayfly import" in text else "PYTHONPATH=. .venv/bin/python"
    assert re.search(rf"^    (.* \| )?{python} docs/examples/{example.name}", text, re.MULTILINE)
