"""The examples of docs/deploy/containers.md work on Docker's own engine, with Compose."""

import json
import os
import re
import time
from datetime import UTC, datetime

import pytest

from tests.certificates import make_certificate
from tests.deploy.engine import build_images, docker_hosts
from tests.docs.pages import examples
from tests.processes import ROOT, wait_until

pytestmark = [
    pytest.mark.release,
    pytest.mark.usefixtures("package_index"),
    pytest.mark.timeout(1800),
    pytest.mark.skipif(os.geteuid() != 0, reason="only root can boot a system"),
]

PAGE = re.sub(
    r"192\.168\.1\.2(\d)",
    lambda found: f"10.0.0.{int(found[1]) + 1}",
    (ROOT / "docs/deploy/containers.md").read_text(),
)
COMPOSE, PROXY, OVERRIDE = re.findall("```yaml\n(.*?)```", PAGE, re.DOTALL)

SIZE_MAX = 103_000_000
"""The largest size of the image in bytes, without its base."""

RINGS_WITHIN_S = 50
"""A watched machine that is missing is reported within 45 s."""

UP = "docker compose up --detach --wait"
DAYFLY = "docker exec dayfly dayfly"
STATUS = "curl -s -o /dev/null -w '%{http_code}'"

WEBHOOK = """
from http.server import BaseHTTPRequestHandler, HTTPServer

class Hook(BaseHTTPRequestHandler):
    def do_POST(self):
        with open("/root/heard", "ab") as file:
            file.write(self.rfile.read(int(self.headers["content-length"])) + b"\\n")
        self.send_response(204)
        self.end_headers()

HTTPServer(("", 9000), Hook).serve_forever()
"""


@pytest.fixture(scope="module")
def built(tmp_path_factory, package_index):
    folder = tmp_path_factory.mktemp("built")
    build_images(folder)
    return folder


def example(fragment):
    """Return the page's first example that contains `fragment`."""
    return next(each.code for each in examples(PAGE) if fragment in each.code)


def save_compose_file(server, name, more=""):
    text = re.sub(r"\bnas\b", name, COMPOSE).replace("    network_mode", f"{more}    network_mode")
    server.write("/checkout/compose.yaml", text)


def join(server, line):
    return server.type(re.sub("dayfly join .*", line.strip(), example("dayfly join")))


def not_good(server):
    """Return the checks about which `doctor` warns in the container, except the one for a busy machine."""
    findings = map(json.loads, server.type(f"{DAYFLY} doctor").splitlines())
    return {finding["check"] for finding in findings if finding["level"] != "good"} - {"loop lag"}


def start_nginx(server, folder, source=""):
    certificate, key = make_certificate(folder, hosts=("dayfly.example",))
    server.write("/etc/letsencrypt/live/dayfly.example/fullchain.pem", certificate.read_text())
    server.write("/etc/letsencrypt/live/dayfly.example/privkey.pem", key.read_text())
    block = re.findall("```nginx\n(.*?)```", (ROOT / "docs/deploy/proxy.md").read_text(), re.DOTALL)[0]
    server.write("/etc/nginx/conf.d/dayfly.conf", block.replace("proxy_pass ", f"{source} proxy_pass "))
    server.type("systemctl start nginx")


def post_through_proxy(client, token):
    curl = f"{STATUS} --insecure --resolve dayfly.example:443:10.0.0.1 -d proxied"
    return client.type(f"{curl} -u :{token} https://dayfly.example/backups")


def test_two_hosts_and_a_plain_node_alert_a_webhook(built, tmp_path):
    with docker_hosts(built, tmp_path, "one", "two", "desk", plain=["desk"]) as (nas, pi, desk):
        desk.write("/root/hook.py", WEBHOOK)
        desk.type("touch /root/heard; systemd-run python3 /root/hook.py")

        def heard():
            return desk.type("cat /root/heard").splitlines()

        save_compose_file(nas, "nas")
        save_compose_file(pi, "pi")
        nas.type(UP, code=1)  # Without a set-up, the node must not start.
        assert "Data:        /data\n" in nas.type(example("dayfly init"))
        assert re.search("nas +10.0.0.1:7946 +up", join(pi, nas.type(example("dayfly invite"))))
        desk.type(pi.type(f"{DAYFLY} invite --address 10.0.0.2"))
        desk.type("systemd-run --setenv=HOME=/root dayfly up; until dayfly health --ready; do sleep 1; done")

        (token,) = re.findall(r"^tk_\S+", nas.type(example("notify add")), re.MULTILINE)
        wait_until(lambda: any("hello from the nas" in line for line in heard()), "the webhook has the post")
        assert "hello from the nas" in desk.type("dayfly list")
        assert not_good(nas) == not_good(pi) == set()
        assert desk.type(example("curl -fsS").replace("TOKEN", token)).strip() == "OK"
        assert desk.type(f"{STATUS} -d x http://10.0.0.2:8080/backups") == "401"
        by_name = "--resolve nas.lan:8080:10.0.0.1 https://nas.lan:8080/readyz"
        desk.write("/root/nas.crt", nas.type("docker exec dayfly cat /data/dayfly/keys/https.crt"))
        assert desk.type(f"curl --cacert /root/nas.crt {by_name}") == "ready\n"
        assert "Europe/Berlin" in desk.type("dayfly status --json")

        before = heard()
        pi.type("docker compose down")
        time.sleep(RINGS_WITHIN_S)  # Silence has no condition to wait for.
        pi.type(UP)
        desk.type("timeout 60 sh -c 'until dayfly status; do sleep 1; done'")
        assert heard() == before

        pi.type("docker kill dayfly")
        wait_until(lambda: heard() != before, "the webhook has the notice", 120)
        time.sleep(RINGS_WITHIN_S)  # A second message would come by then.
        (notice,) = heard()[len(before) :]
        assert "pi is down" in notice
        pi.type(UP)
        wait_until(lambda: "pi is back" in heard()[-1], "the webhook has the all-clear")

        save_compose_file(nas, "nas", PROXY)
        nas.type(UP)
        start_nginx(nas, tmp_path, "proxy_bind 127.0.0.3;")
        assert post_through_proxy(desk, token) == "200"
        desk.type("curl -s http://10.0.0.1:8080/readyz", code=7)
        assert not_good(nas) == set()

        for server in (pi, desk):  # So the records can only come from the copy.
            server.type("ip link set lan down")
        nas.type(example("docker cp"))
        nas.type("docker compose down --volumes; sudo chown -R 65532:65532 backup")
        nas.type(f"sed -i s,dayfly:/data,./backup:/data, compose.yaml; {UP}")
        assert "proxied" in nas.type(f"{DAYFLY} list")


def test_a_container_joins_a_plain_node_and_stays_closed_in_the_last_release(built, tmp_path):
    with docker_hosts(built, tmp_path, "desk", "pi", plain=["desk"]) as (desk, pi):
        desk.type("dayfly init; systemd-run --setenv=HOME=/root dayfly up")
        desk.type("until dayfly health --ready; do sleep 1; done; dayfly post hello")
        line = desk.type("dayfly invite").strip()
        assert "DAYFLY_OPEN=true" in pi.type("docker run --rm --network host dayfly 2>&1", code=2)
        without_compose = example("docker run --detach")
        pi.type(without_compose.replace("dayfly init", line))
        assert "hello" in pi.type(f"{DAYFLY} list")
        assert "new volume" in pi.type(f"{DAYFLY} init --force 2>&1", code=1)
        assert "--restart" in pi.type(f"{DAYFLY} service install 2>&1", code=1)

        def check_closed():
            assert desk.type(f"{STATUS} http://10.0.0.2:8080/v1/records") == "401"
            reach = json.loads(pi.type(f"{DAYFLY} post --wait all again"))["reach"]
            assert (reach["ok"], reach["of"]) == (2, 2)

        check_closed()
        pi.type("docker rm -f dayfly; docker run -d --name dayfly --network host -v dayfly:/data dayfly")
        pi.type(f"until {DAYFLY} health --ready; do sleep 1; done")
        check_closed()
        pi.type("docker stop dayfly && docker rm dayfly; docker tag dayfly:old dayfly")
        pi.type(without_compose.split("\n", 1)[1])
        check_closed()
        save_compose_file(pi, "pi")
        pi.type(f"docker stop dayfly && docker rm dayfly; {UP}")
        check_closed()


def test_a_volume_of_the_last_release_opens_whole_in_both_images(built, tmp_path):
    with docker_hosts(built, tmp_path, "nas") as (nas,):
        nas.type("docker run --rm dayfly:old keygen | install -D -g 65532 -m 440 /dev/stdin /etc/dayfly/key")
        run = """docker run --detach --name dayfly --network host --read-only --cap-drop ALL \\
            --volume dayfly:/data --volume /etc/dayfly:/etc/dayfly:ro \\
            --env DAYFLY_PRIVATE=true --env DAYFLY_LAN=true --env DAYFLY_KEY_FILE=/etc/dayfly/key"""

        def start(image):
            nas.type(f"docker stop dayfly && docker rm dayfly\n{run} {image}")
            nas.type(f"until {DAYFLY} health --ready; do sleep 1; done")

        def contents():
            get = f"curl -fsS -u :{token} http://127.0.0.1:8080/v1"
            tables = nas.type(f"{DAYFLY} token list; {DAYFLY} notify list; {DAYFLY} status --json")
            assert all(name in tables for name in ("reader", "hook", "backups/nightly"))
            assert nas.type(f"{get}/files/release") == nas.type("cat /etc/debian_version")
            return [json.loads(line)["digest"] for line in nas.type(f"{DAYFLY} list").splitlines()]

        start("dayfly:old")
        token = nas.type(f"{DAYFLY} token add reader --read '*'").strip()
        nas.type(f"{DAYFLY} expect backups/nightly --define --within 26h")
        nas.type(f"{DAYFLY} notify add hook http://127.0.0.1:9000/ --no-test")
        nas.type(f"{DAYFLY} send --id release /etc/debian_version")
        for image in ("dayfly", "dayfly:old"):
            nas.type(f"{DAYFLY} post 'before {image}'")
            before = contents()
            start(image)
            assert contents() == before
            assert nas.type(f"{STATUS} http://127.0.0.1:8080/v1/records") == "401"

        # The page's upgrade replaces the container of the Compose file.
        save_compose_file(nas, "nas")
        nas.type("docker rm -f dayfly; docker tag dayfly dayfly:new; docker volume rm dayfly")
        nas.type(f"docker compose run --rm dayfly init; docker tag dayfly:old dayfly; {UP}")
        nas.type(f"{DAYFLY} post kept; docker tag dayfly:new dayfly\n{example('replaces the container')}")
        assert nas.type("docker inspect -f {{.Image}} dayfly") == nas.type(
            "docker images -q --no-trunc dayfly:new"
        )
        assert "kept" in nas.type(f"{DAYFLY} list")


def test_published_ports_work_with_a_key_as_a_secret(built, tmp_path):
    with docker_hosts(built, tmp_path, "one", "two") as (nas, pi):
        nas.type(example("keygen"))
        pi.write("/checkout/cluster.key", nas.type("cat cluster.key"))
        for server, name, address in ((nas, "nas", "10.0.0.1"), (pi, "pi", "10.0.0.2")):
            save_compose_file(server, name)
            override = OVERRIDE.replace("//10.0.0.1", f"//{address}").replace("nas.lan", f"{name}.lan")
            server.write("/checkout/compose.override.yaml", override)
        nas.type(UP)

        for owner, mode in ((0, 644), (0, 600), (1000, 600), (1000, 644), (65532, 644)):
            pi.type(f"chown {owner}:0 cluster.key; chmod {mode} cluster.key")
            refusal = pi.type("docker compose run --rm dayfly 2>&1", code=1)
            (advice,) = re.findall("type on the host: (.*)", refusal)
        pi.type(f"{advice.replace('FILE', 'cluster.key')}; {UP}")
        assert json.loads(pi.type(f"{DAYFLY} post --wait all hello"))["reach"]["ok"] == 2
        assert pi.type(f"{STATUS} -H 'Host: nas.lan' http://10.0.0.1:8080/v1/records") == "401"
        neighbour = "docker run --rm --network dayfly-node_default dayfly list --node http://dayfly:8080"
        token = nas.type(f"{DAYFLY} token add backup --read '*' --post backups/").strip()
        assert "hello" in nas.type(f"{neighbour} --token {token}")
        line = nas.type(f"{DAYFLY} invite --address 10.0.0.1")
        assert "has joined" in pi.type(f"docker run --rm --network host {line}")

        behind_proxy = OVERRIDE.replace('"8080:8080"', '"127.0.0.1:8080:8080"').replace(
            "http://10.0.0.1:8080", "https://dayfly.example\n      DAYFLY_TRUSTED_PROXY: 172.30.0.1"
        )
        nas.write("/checkout/compose.override.yaml", behind_proxy)
        nas.type(UP)
        start_nginx(nas, tmp_path)
        token = nas.type(f"{DAYFLY} token add proxied --post backups/").strip()
        assert post_through_proxy(pi, token) == "200"
        assert "proxied" not in nas.type(f"{DAYFLY} doctor")


def test_a_mounted_localtime_does_not_shift_a_schedule_in_utc(built, tmp_path):
    with docker_hosts(built, tmp_path, "nas") as (nas,):
        zone = "/usr/share/zoneinfo/Asia/Tokyo:/etc/localtime:ro"
        nas.type(f"docker run -d --name dayfly -e DAYFLY_OPEN=true -v {zone} dayfly")
        nas.type(f"until {DAYFLY} health --ready; do sleep 1; done")
        check = json.loads(nas.type(f"{DAYFLY} expect a/b --cron '27 11 * * *' --grace 1m --tz UTC"))
        assert f"{datetime.fromtimestamp(check['due_at'] / 1000, UTC):%H:%M}" == "11:28"
        assert nas.type("docker logs dayfly 2>&1").count("holds another zone") == 1


def test_the_image_is_small_and_compiles_nothing(built, tmp_path):
    with docker_hosts(built, tmp_path, "desk") as (desk,):
        sizes = desk.type("docker image inspect -f {{.Size}} python:3.15-slim dayfly:old dayfly")
        base, old, new = map(int, sizes.split())
        print(f"base: {base / 1e6:.1f} MB, last release: {old / 1e6:.1f} MB, this image: {new / 1e6:.1f} MB")
        assert new - base < SIZE_MAX
        for command in ("health", "status"):
            desk.type(f"docker run --rm -e PYTHONVERBOSE=1 dayfly {command} 2>imports", code=3)
            assert (
                desk.type("grep '^# code object from' imports | grep -o '[a-z]*.\\?$' | sort -u") == "pyc'\n"
            )


def test_the_examples_for_one_machine_work(built, tmp_path):
    with docker_hosts(built, tmp_path, "desk") as (desk,):
        assert "hello" in desk.type(example("scripts/deploy/compose.yaml up")).splitlines()[-1]
        # Compose replaces a container only if its image has changed.
        before = set(desk.type("docker ps --quiet").split())
        desk.type("echo 'FROM dayfly\nLABEL new=1' | docker build -t dayfly -")
        desk.type(example("for node in"))
        assert len(set(desk.type("docker ps --quiet --filter health=healthy").split()) - before) == 3
        assert "hello" in desk.type("curl http://127.0.0.1:8082/v1/records")
        desk.type("docker compose -f scripts/deploy/compose.yaml down")

        legacy = examples((ROOT / "docs/reference/legacy.md").read_text())
        (broadcaster,) = [each.code for each in legacy if "broadcaster.compose.yaml" in each.code]
        _build, after_build = broadcaster.split("\n", 1)
        assert "README.md" in desk.type(after_build).splitlines()[-1]
        assert "README.md" in desk.type("curl http://127.0.0.1:7002/v1/files")
