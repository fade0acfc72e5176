"""The examples of docs/files.md work from the top, in their order."""

import json

import pytest

from tests.docs.pages import closed_cluster, following, open_cluster
from tests.processes import wait_until
from tests.programs import hook

pytestmark = pytest.mark.heavy

PROJECT = {"src/a.py": "print(1)\n", "README": "hello\n", "x.tmp": "x", ".git/HEAD": "ref"}


def test_files(tmp_path):
    """No service is installed: `service install` only prints what it would write."""
    with hook() as (url, requests), open_cluster(tmp_path, "nas", "desk") as (nas, desk):
        (nas.home / "report.pdf").write_text("the report")
        for path, text in PROJECT.items():
            (nas.home / "project" / path).parent.mkdir(parents=True, exist_ok=True)
            (nas.home / "project" / path).write_text(text)
        places = {
            "http://archive:7001/upload": url,
            "\ndayfly service install": "\ndayfly service install --print",
        }
        with following("docs/files.md", nas, places) as page:
            page.run("dayfly send report.pdf")
            assert desk.type(page.take("dayfly get report.pdf")) == "the report"

            page.run("dayfly get project/")
            copy = nas.home / "copy"
            assert {path.name for path in copy.rglob("*")} == {"src", "a.py", "README"}

            with nas.in_background(page.take("dayfly inbox")):
                wait_until((nas.home / "Inbox/report.pdf").exists, "the inbox has saved the file")
            with closed_cluster(tmp_path, "pi") as (pi,):
                pi.restart_with('public_url = "https://pi.example"')  # `dayfly phone` refuses loopback
                assert "photos/" in pi.type(page.take("dayfly phone"))
            assert json.loads(page.run("-T report.pdf"))["id"] == "reports/report.pdf"

            nas.kill()
            with nas.in_background(page.take("--target").strip() + " --multicast off"):
                wait_until(lambda: nas.type(f"curl -s {nas.url}/readyz || true") == "ready\n", "nas is ready")
                assert json.loads(page.run("/broadcast"))["status"] == 200
                assert b"the report" in requests[0][1]
