"""Real nodes tell of what runs out. `tests/node/apps/alerts/members/test_running_out.py` has the times."""

import json
import os
import time

import pytest

from cluster.tokens.entry import key_of
from node.settings.self_signed import new_private_key, self_signed
from tests.api.nodes import lone_node
from tests.dayfly.commands import dayfly
from tests.processes import cluster, wait_until

DAY_S = 86_400


def status(node, **headers):
    found = node.ask("GET", "/v1/status", **headers).json()
    return found["ok"], found["summary"], [f"{each['found']}; {each['fix']}" for each in found["warnings"]]


def test_a_certificate_is_a_warning_until_a_reload_serves_its_successor(tmp_path):
    def write(age_days):
        certificate.write_bytes(self_signed(key, [], round((time.time() - age_days * DAY_S) * 1000)))

    certificate, key = tmp_path / "own.pem", new_private_key()
    (tmp_path / "own.key").write_bytes(key)
    (tmp_path / "own.key").chmod(0o600)
    write(800)
    flags = ("--name", "pi", "--http-cert", str(certificate), "--http-key", str(tmp_path / "own.key"))
    with lone_node(*flags, tls=True) as node:
        node.ca = tmp_path / "trusted.pem"
        node.ca.write_bytes(certificate.read_bytes())
        write(0)
        ok, _, (warning,) = status(node.wait_ready())
        assert ok
        assert warning.startswith("pi serves a certificate that expires on")
        assert b'dayfly_running_out{what="certificate"} 1' in node.ask("GET", "/metrics").body
        node.wait_logged("serves a certificate that expires on")
        assert dayfly("reload", "--node", "pi").code == 0
        node.ca = certificate
        assert status(node)[2] == []


def test_a_token_is_named_once_it_is_used_and_the_status_stays_fine_until_its_end(tmp_path):
    def line(name, days):
        end = time.strftime("%Y-%m-%dT%H:%M:%S", time.gmtime(time.time() + days * DAY_S))
        return f"v1 {name} sha256:{key_of(name).hex()} read=* expires={end}\n"

    ends = {"oncall": 2, "router": -1, "tv": -1, "unused": 2}
    (path := tmp_path / "tokens").write_text("".join(line(*each) for each in ends.items()))
    os.utime(path, (0, time.time() - 88 * DAY_S))
    with lone_node("--name", "pi", "--tokens-file", str(path), "--write-token", "right") as node:
        ok, _, (warning,) = status(node.wait_ready(), authorization="Bearer oncall")
        assert ok
        assert warning.startswith("pi has a client with the token 'oncall' that expires on")
        for name in ("router", "tv"):
            assert node.ask("GET", "/v1/records", authorization=f"Bearer {name}").status == 401
        assert status(node)[:2] == (False, "pi refusing an expired token")
        findings = map(json.loads, dayfly("doctor", "--node", node.url).out.splitlines())
        assert [each["level"] for each in findings if "has a client" in each["found"]] == ["warning"] * 3


@pytest.mark.alarm(rings="files", silent="files")
@pytest.mark.heavy_after_first
@pytest.mark.parametrize("way", ["put", "tus", "form", "chunks", "batch", "same size"])
def test_each_refused_upload_is_a_trouble_unless_the_file_can_never_fit(way):
    def upload(size):
        data = os.urandom(size)
        if way == "tus":
            return node.ask("POST", "/v1/uploads", tus_resumable="1.0.0", upload_length=str(size))
        if way == "form":
            part = b'--b\r\ncontent-disposition: form-data; name="file"; filename="a"\r\n\r\n%b\r\n--b--\r\n'
            return node.ask("POST", "/v1/files", part % data, content_type="multipart/form-data; boundary=b")
        if way == "batch":
            line = json.dumps({"id": f"a/{size}", "size": size, "sha256": key_of(data).hex()})
            return node.ask("POST", "/v1/file-batches", line.encode() + b"\n" + data)
        return node.ask("PUT", f"/v1/files/a{size}", iter([data]) if way == "chunks" else data)

    with lone_node("--name", "pi", "--files", "all", "--files-max", "10000") as node:
        assert node.wait_ready().ask("PUT", "/v1/files/first", b"x" * 8_000).status == 201
        assert b"does not fit" in upload(11_000).body
        assert status(node)[0]
        # A file with the size of a held one may be a repetition, so it is refused only at its end.
        assert b"does not fit" in upload(8_000 if way == "same size" else 3_000).body
        ok, summary, (warning,) = status(node)
        assert (ok, summary) == (False, "pi out of room for files")
        assert "--files-max 10000" in warning
        assert "--files on-demand" in warning


@pytest.mark.alarm(rings="files", ends="files")
@pytest.mark.heavy
def test_a_node_has_a_trouble_while_it_lacks_the_file_of_a_peer():
    with cluster("--files", "all") as nodes:
        nodes.constants["node.apps.files.files.SPACE_RETRY_S"] = 0.1
        desk, nas = nodes.add(), nodes.add("--name", "nas", "--files-max", "10000")
        nodes.wait_linked()
        for name, size in (("huge", 11_000), ("a", 6_000), ("b", 6_000)):
            assert desk.ask("PUT", f"/v1/files/{name}", os.urandom(size)).status == 201
        wait_until(lambda: status(desk)[1] == "nas out of room for files", "desk tells of nas")
        assert desk.ask("DELETE", "/v1/records/a").status == 200
        wait_until(lambda: status(desk)[0], "the trouble is over")
        assert nas.get("/v1/node")["files"]["states"]["no-room"] == 1
