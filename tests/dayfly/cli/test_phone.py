"""The commands that `dayfly phone` prints."""

import json
import shlex

import pytest

from tests.api.nodes import lone_node
from tests.dayfly.cli.login_home import home, run  # noqa: F401 - `home` is an autouse fixture


@pytest.mark.heavy
def test_the_token_for_a_second_topic_keeps_the_first_and_another_one_uploads(tmp_path):
    def command(topic, *more, step=0):
        steps = json.loads(run("phone", topic, "--node", node.url, *more).stdout)["steps"]
        return shlex.split(steps[step]["literal"])[1:]

    assert run("keygen", "-o", "key").exit_code == 0
    flags = ("--private", "--key-file", str(tmp_path / "key"), "--public-url", "https://a.example")
    with lone_node(*flags, "--files", "all") as node:
        assert run("token", "add", "phone", "--read", "gone/").exit_code == 0
        run("token", "revoke", "phone")
        assert run("token", "add", "phone", "--read", "it's*").exit_code == 0
        assert run(*command("alerts")).exit_code == 0
        assert command("backups")[3:] == ["--read", "alerts/", "--read", "backups/", "--read", "it's*"]
        token = run(*command("backups")).stdout.strip()
        assert node.ask("GET", "/alerts,backups/json?poll=1", authorization=f"Bearer {token}").status == 200
        guest = run("token", "add", "guest", "--read", "door/").stdout.strip()
        assert command("door", "--token", guest)[3:] == ["--read", "door/"]
        camera = run(*command("photos", step=1)).stdout.strip()
        for bearer, id, status in (
            (camera, "photos/a", 201),
            (camera, "backups/a", 403),
            (token, "backups/a", 403),
        ):
            assert node.ask("PUT", f"/v1/files/{id}", "x", authorization=f"Bearer {bearer}").status == status
