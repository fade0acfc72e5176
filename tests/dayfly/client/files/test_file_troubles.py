"""Files that are sent again, and nodes that cannot take or serve them."""

import io

import pytest

from dayfly.client import Client, NodeUnreachable
from dayfly.client.files import upload
from tests.api.nodes import lone_node
from tests.certificates import make_certificate
from tests.dayfly.commands import answering
from tests.files import noise, put
from tests.processes import cluster, free_port, wait_until


@pytest.fixture
def node(shared_node):
    return shared_node()


def send(client, name, data=b"keys", **options):
    return client.send(io.BytesIO(data), name=name, version=True, **options)


@pytest.mark.heavy
@pytest.mark.parametrize("token", ["reads", "writes"])
def test_an_unchanged_file_is_renewed_past_half_of_its_life(monkeypatch, token):
    with lone_node() as node:
        client = Client(node.wait_ready().url)
        if token == "writes":
            monkeypatch.setattr(upload.FileSender, "_choose_version", forbidden)
        first = send(client, "keys.tar")
        for hours, is_renewed in ((11, False), (13, True)):
            monkeypatch.setattr(upload, "_now_ms", lambda h=hours: first.time_stamp + h * 3_600_000)
            assert (send(client, "keys.tar").expires_at > first.expires_at) == is_renewed
        assert len([*client.history("keys.tar")]) == 2


def forbidden(_):
    raise upload.NodeRefused(403, "forbidden", "this token may not read")


@pytest.mark.heavy
@pytest.mark.parametrize("is_interrupted", [False, True])
def test_a_file_that_loses_its_id_during_the_wait_is_reported_as_its_version(is_interrupted):
    with cluster() as c:
        peers = [f"127.0.0.1:{free_port()}" for _ in "ab"]
        a, b = (c.add("--peer", peer, multicast=False).wait_ready() for peer in peers)
        put(a, "plan", b"earlier")

        def meet(progress):
            if progress.step == "upload" and progress.done and len(c.nodes) == 2:
                wait_until(lambda: b.ask("GET", "/v1/files/plan").body == b"later", "it is stored")
                c.add("--join", peers[0], "--join", peers[1], multicast=False)
                wait_until(lambda: b.ask("GET", "/v1/files/plan?exact=1").body == b"earlier", "they have met")
                if is_interrupted:
                    raise NodeUnreachable("the answer is lost")

        file = send(Client(b.url), "plan", b"later", on_progress=meet)
        assert (file.size, file.id) == (5, b.get("/v1/series/plan")["id"])


@pytest.mark.heavy_after_first
@pytest.mark.parametrize(
    ("status", "code"), [(507, "no-room"), (507, "not-durable"), (503, "wrong-clock"), (421, "bad-host")]
)
def test_the_trouble_of_one_node_leads_to_the_next(node, status, code):
    body = f'{{"code": "{code}", "detail": "it is ill; nothing was stored"}}'
    answer = f"HTTP/1.1 {status} No\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode()
    with answering(answer) as ill:
        send(Client(ill, node.url), code)
    assert node.ask("GET", f"/v1/files/{code}").body == b"keys"


@pytest.mark.heavy
def test_a_node_without_room_says_so_if_the_other_is_not_trusted(tmp_path):
    certificate, key = make_certificate(tmp_path)
    with cluster() as c:
        holder = c.add("--http-cert", str(certificate), "--http-key", str(key))
        small = c.add("--files-max", "1MiB").wait_ready()
        wait_until(lambda: len(small.peers) == 1, "they are linked")
        url = f"https://127.0.0.1:{holder.port}"
        send(Client(url, ca=certificate), "big.bin", noise(2_000_000), wait="all")
        with pytest.raises(NodeUnreachable, match=f"has no room for 'big.bin'.*dayfly login {url}"):
            Client(small.url).fetch("big.bin", io.BytesIO())
