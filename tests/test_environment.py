"""The tests do not see the user's variables and files (tests/environment.py)."""

import os
import subprocess
import sys

from tests.processes import ROOT

PROGRAM = """
import os, pathlib, tests.environment
tests.environment.isolate()
print(*os.environ, *(file.read_text() for file in pathlib.Path.home().iterdir()))
"""


def test_only_the_options_of_the_tests_remain(tmp_path):
    (tmp_path / ".curlrc").write_text("fail-early")
    users = ("https_proxy", "ALL_PROXY", "DAYFLY_NODE", "AUTH_USER", "SSL_CERT_FILE", "FORCE_COLOR")
    ours = ("DAYFLY_TEST_LONG", "SEEDS", "CI")
    environment = os.environ | dict.fromkeys(users + ours, "1") | {"HOME": str(tmp_path)}
    seen = subprocess.check_output([sys.executable, "-c", PROGRAM], cwd=ROOT, env=environment, text=True)
    assert set(seen.split()) & {*users, *ours, "fail-early"} == set(ours)
