"""A node in a frozen program starts without its pages, and never takes the program for Python."""

import subprocess
import sys

import pytest

from tests.processes import ROOT

# As in a PyInstaller bundle, the package has no data files, and `sys.executable` is the program.
BUNDLE = """
import io, sys
from pathlib import Path
from urllib.request import HTTPError, urlopen
sys.frozen, sys.executable = True, str(Path("program").absolute())

from api.apps.dashboard import page
page.FOLDER = page.VENDOR = Path("absent")
import dayfly
from node.apps.alerts.notify.destinations import url_error

with dayfly.run_node() as node, dayfly.Client(node.url) as client:
    print(client.post("hello").result)
    for path in ("/", "/testpage", "/play/a"):
        try:
            urlopen(node.url + path)
        except HTTPError as error:
            print(error.code, error.read())
    print(url_error("json://127.0.0.1/"))
    client.send(io.BytesIO(b"a film"), id="film.mp4")
    with client.ask("POST", "/v1/jobs", b'{"file_path": "film.mp4"}'):
        print(client.video("film.mp4"))
"""


@pytest.mark.heavy
def test_what_a_bundle_cannot_do_is_refused_with_the_reason(tmp_path):
    program = tmp_path / "program"
    program.write_text("#!/bin/sh\ntouch started-again\n")
    program.chmod(0o700)
    command, env = [sys.executable, "-c", BUNDLE], {"PYTHONPATH": str(ROOT)}
    done = subprocess.run(command, cwd=tmp_path, env=env, capture_output=True, text=True, check=False)
    assert done.stderr == ""
    posted, *pages, destination, video = done.stdout.splitlines()
    assert posted == "stored"
    assert ["--collect-data dayfly" in each for each in pages] == [True] * 3
    assert "a bundled program cannot run Apprise" in destination
    assert "a bundled program encodes no videos" in video
    assert not (tmp_path / "started-again").exists()
