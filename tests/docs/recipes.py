"""Take recipes from the manual and run them."""

import re
import subprocess

from tests.processes import ROOT, NodeProcess, wait_until

PAGE = (ROOT / "docs/integrations.md").read_text()


def recipe(name: str, addresses: dict[str, object]) -> str:
    text = re.findall(rf"^###? {name}\n.*?```\w+\n(.*?)```", PAGE, re.DOTALL | re.MULTILINE)[0]
    return re.sub("|".join(addresses) or "(?!)", lambda found: str(addresses[found[0]]), str(text))


def wait_for_record(node: NodeProcess, prefix: str) -> None:
    wait_until(lambda: bool(node.get(f"/v1/records?prefix={prefix}&search=hello")["records"]), "it came in")


def call(*command: object) -> None:
    subprocess.run([*map(str, command)], check=True)
