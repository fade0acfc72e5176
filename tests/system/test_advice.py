"""`status`, `doctor` and `notify list` name the true cause of a trouble, and the command that helps."""

import secrets

import pytest

from dayfly import Client
from tests.api.nodes import lone_node
from tests.dayfly.commands import dayfly
from tests.processes import cluster, wait_until


def warnings(node):
    return "\n".join(f"{each['found']}; {each['fix']}" for each in node.get("/v1/status")["warnings"])


@pytest.mark.heavy
def test_both_nodes_warn_after_one_has_restarted_with_another_ttl(tmp_path):
    with cluster("--down-after", "10m") as c:
        nas, pi = (c.add("--name", name, "--data-dir", str(tmp_path / name)) for name in ("nas", "pi"))
        c.wait_linked()
        wait_until(lambda: all(node.peers[0]["member"] for node in (nas, pi)), "both are members")
        pi.kill()
        pi = c.add("--name", "pi", "--data-dir", str(tmp_path / "pi"), "--ttl", "48h")
        wait_until(lambda: pi.answers, "pi is back")
        wait_until(lambda: all("rules for records differ" in warnings(n) for n in (nas, pi)), "both warn")
        pi.kill()
        c.add("--name", "pi", "--data-dir", str(tmp_path / "pi"))
        wait_until(lambda: "cannot link" not in warnings(nas), "the warning has ended")


@pytest.mark.heavy
def test_a_machine_that_is_down_is_not_said_to_lack_apprise(tmp_path):
    key = tmp_path / "key"
    key.write_text("dayfly1:" + secrets.token_urlsafe(32))
    key.chmod(0o600)
    with cluster("--key-file", str(key)) as c:
        nas, pi = (c.add("--name", name, "--data-dir", str(tmp_path / name)) for name in ("nas", "pi"))
        c.wait_linked()
        wait_until(lambda: nas.peers[0]["member"], "pi is a member")
        dayfly("notify", "add", "chat", f"json://127.0.0.1:{pi.port}/", "--no-test", "--node", nas.url)
        pi.kill()
        wait_until(lambda: "only nas can serve the destination chat; start pi" in warnings(nas), "nas warns")
        assert "dayfly[notify]" not in warnings(nas)


def test_doctor_sends_the_user_to_the_status_of_a_failed_check():
    with lone_node() as node:
        Client(node.url).expect("jobs/my copy", "26h", failure="no disk")
        findings = dayfly("doctor", "--no-multicast", "--node", node.url).lines
    assert [each["fix"] for each in findings if each["check"] == "checks"] == [
        "see dayfly status 'jobs/my copy'"
    ]
