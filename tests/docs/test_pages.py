"""The examples of the task pages work from the top, in their order, on nodes that `dayfly init` has closed.

Checks, values and the first cluster have files of their own.
"""

import json

import pytest

from tests.docs.pages import Machine, closed_cluster, following
from tests.foreign import need
from tests.processes import wait_until
from tests.programs import hook

pytestmark = pytest.mark.heavy


@pytest.fixture
def nas(tmp_path):
    with closed_cluster(tmp_path, "nas") as (machine,):
        yield machine


def test_destinations(nas):
    """One local receiver stands in for ntfy.sh, Telegram and healthchecks.io."""
    with hook() as (url, requests):
        origin = url.rpartition("/")[0]
        (nas.home / "telegram.url").write_text(f"{origin}/chat\n")
        with following(
            "docs/destinations.md", nas, {"https://ntfy.sh": origin, "https://hc-ping.com": origin}
        ) as page:
            page.run("notify add phone")
            assert len(requests) == 1
        listed = nas.type("dayfly notify list")
    assert {json.loads(line).get("name") for line in listed.splitlines()} >= {
        "chat",
        "urgent",
        "outside",
        "house",
    }
    assert '"phone"' not in listed


def test_status(nas):
    need("jq")
    nas.type("dayfly expect backups/nightly --within 26h -- false", code=1)
    with following("docs/status.md", nas) as page:
        assert json.loads(nas.type(page.take("dayfly status"), code=1))["summary"] == "1 failed"
        # A person's shell has no `pipefail`, and `status` exits with 1 here.
        assert nas.type("set +o pipefail\n" + page.take("jq -r")) == "something is wrong\n"
        assert page.run("jq .ok") == "false\n"
        assert page.run("import Client") == "1 failed\n"


def test_machines(tmp_path):
    def states():
        return {row.name: row.state for row in client.status().machines}

    desk = Machine(tmp_path / "desk")
    with hook() as (url, _), closed_cluster(tmp_path, "nas", "laptop") as (nas, laptop), desk.node:
        places = {"https://ntfy.sh": url.rpartition("/")[0], "--remove laptop": "--remove attic --yes"}
        client = nas.client()
        with following("docs/machines.md", nas, places) as page:
            line = page.run("dayfly invite").strip()
            assert page.take("dayfly join").startswith("dayfly join")
            desk.type(f"{line} {desk.options} --down-after 30s")
            desk.start()
            wait_until(lambda: states().get("desk") == "up", "the new machine is a member")
            assert "desk" in page.run("dayfly peers")
            page.run("notify add")

            laptop.kill()
            laptop.type("""sed -i 's/^name = .*/name = "attic"/' .config/dayfly/dayfly.toml""")
            laptop.start()
            wait_until(lambda: set(states()) == {"nas", "desk", "attic"}, "the machine has its new name")

            desk.kill()
            wait_until(lambda: states()["desk"] == "down", "the machine is missed")
            page.run("dayfly forget")
            assert "desk" not in states()
            page.run("dayfly rekey")
        assert [row["name"] for row in json.loads(nas.type("dayfly status || true"))["machines"]] == ["nas"]
