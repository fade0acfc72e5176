"""The core stands alone: docs/examples/two_cores.py runs without any of Dayfly's applications."""

import json
import subprocess
import sys

from tests.processes import ROOT

PROGRAM = """
import runpy, sys
runpy.run_path("docs/examples/two_cores.py", run_name="__main__")
print(*sys.modules)
"""


def test_two_bare_cores_gossip_and_serve_the_two_routes():
    ended = subprocess.run(
        [sys.executable, "-c", PROGRAM], cwd=ROOT, capture_output=True, text=True, timeout=120, check=False
    )
    assert (ended.returncode, ended.stderr) == (0, "")
    posted, listed, served, counted, modules = ended.stdout.splitlines()
    assert "ok" in json.loads(posted).values()
    assert [(r["id"], r["raw"]) for r in json.loads(listed)["data_list"]] == [
        ("greeting", "hello over there")
    ]
    assert json.loads(served) == {"words": 3}
    assert counted == "words: 3"
    assert "node.core" in modules.split()
    assert {"node.apps", "api.apps", "node.node", "api.app"}.isdisjoint(modules.split())
