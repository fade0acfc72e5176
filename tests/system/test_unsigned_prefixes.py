"""Alerts under an unsigned prefix, beside news that only a publisher can sign."""

import io
import json
import socket
from hashlib import sha256
from urllib.parse import quote

import pytest
from websockets.sync.client import connect

from cluster.keys.cluster_key import ClusterKey
from dayfly import Client, NodeRefused
from node.settings.signing_keys import new_keys
from storage.data_dir import replace_file
from tests.api.nodes import lone_node
from tests.dayfly.cli.receivers import receiver as receiver
from tests.dayfly.commands import dayfly
from tests.processes import cluster, free_port, wait_until
from validator import sign
from validator.floors import NAME, OUTDATED, floor_id

FORGED = "forged"


@pytest.fixture(scope="module")
def keys(tmp_path_factory):
    folder = tmp_path_factory.mktemp("keys")
    for name, key in zip(("news.key", "publishers"), new_keys("news"), strict=True):
        replace_file(folder / name, key.line.encode())
    replace_file(folder / "cluster.key", ClusterKey(b"k" * 32).line.encode())
    return folder


def signed(keys):
    return "--validator", "ed25519", "--validator-key-file", str(keys / "publishers"), "--unsigned", "ops/"


@pytest.fixture(scope="module")
def node(keys, tmp_path_factory):
    """A node that lets every client post and retract, so that only the signature protects the news."""
    redis = free_port()
    data = "--data-dir", str(tmp_path_factory.mktemp("data"))
    with lone_node(*signed(keys), *data, "--open-retract", "--redis", str(redis)) as made:
        made.redis = redis
        desk = Client(made.url, signing_key_file=keys / "news.key")
        made.value_id = desk.set("news/item", "true").id
        desk.post("true", id="news/plain")
        desk.send(io.BytesIO(b"true"), name="photo")
        yield made


@pytest.fixture
def stores_nothing(node):
    """Fail if the test changes any record, even a hidden one, or defines a check."""

    def state():
        view = node.get("/v1/node")
        return view["records"], view["withdrawals"], node.listing(), node.get("/v1/series?prefix=news/")

    before = state()
    yield
    assert state() == before


def requests_under(prefix, value_id):
    """Return a request for each way to write or retract over HTTP."""
    record = {"id": f"{prefix}new", "raw": FORGED}
    md5, as_json = {"dayfly_signature": sign(FORGED)}, {"content_type": "application/json"}
    tombstone = {"dayfly_signature": sign("")}
    row = {"id": f"{prefix}batched", "size": len(FORGED), "sha256": sha256(FORGED.encode()).hexdigest()}
    batch = f"{json.dumps(row)}\n{FORGED}"
    form = f'--B\r\nContent-Disposition: form-data; name="file"; filename="a"\r\n\r\n{FORGED}\r\n--B--\r\n'
    as_form = {"content_type": "multipart/form-data; boundary=B"}
    tus = {
        "tus_resumable": "1.0.0",
        "upload_length": str(len(FORGED)),
        "content_type": "application/offset+octet-stream",
    }
    return [
        ("POST", "/v1/records", json.dumps(record), as_json),
        ("POST", "/v1/records", json.dumps(record) + "\n", {"content_type": "application/x-ndjson"}),
        ("POST", "/postNewData", json.dumps(record | {"signature": sign(FORGED)}), as_json),
        ("PUT", f"/v1/records/{prefix}put", FORGED, {}),
        ("PUT", f"/v1/records/{prefix}md5", FORGED, md5),
        ("PUT", f"/v1/series/{prefix}item", FORGED, {}),
        ("PUT", f"/v1/series/{prefix}later?in=1h", FORGED, {}),
        ("PUT", f"/v1/series/{prefix}job?in=1h&back=back", FORGED, {}),
        ("PUT", f"/v1/series/{prefix}job?in=1h&back=back&failure=broke", FORGED, {}),
        ("PUT", f"/v1/checks/{prefix}defined?in=1h", FORGED, {}),
        ("POST", f"/v1/ping/{prefix}pinged?create=1", FORGED, {}),
        ("GET", f"/{prefix}publish?message={FORGED}", None, {}),
        ("POST", f"/{prefix[:-1]}", FORGED, {}),
        ("POST", f"/{prefix[:-1]}", FORGED, {"delay": "1h"}),
        ("PUT", f"/{prefix[:-1]}", FORGED, {"filename": "a.txt"}),
        ("POST", "/", json.dumps({"topic": prefix[:-1], "message": FORGED}), as_json),
        ("POST", f"/{prefix}item", FORGED, {}),
        ("PUT", f"/{prefix}item/clear", None, {}),
        ("DELETE", f"/{prefix}item", None, {}),
        ("PUT", f"/v1/files/{prefix}photo?version=1", FORGED, {}),
        ("POST", f"/v1/files?id={prefix}form", form, as_form),
        ("POST", f"/upload/{prefix}legacy", form, as_form),
        ("POST", "/v1/file-batches", batch, {"content_type": "application/octet-stream"}),
        ("POST", f"/v1/uploads?id={prefix}resumed", FORGED, tus),
        ("DELETE", f"/v1/records/{prefix}plain", None, {}),
        ("DELETE", f"/v1/records/{value_id}", None, tombstone),
        ("DELETE", f"/v1/records/{quote(floor_id(OUTDATED, prefix + 'item'))}", None, {}),
        ("DELETE", f"/v1/records/{floor_id(NAME, prefix + 'item')}", None, {}),
        ("DELETE", f"/v1/records/{floor_id(NAME, prefix + 'item', 10**13)}", None, tombstone),
        ("DELETE", f"/v1/series/{prefix}item", None, {}),
        ("DELETE", f"/v1/files/{prefix}photo", None, {}),
        ("DELETE", f"/v1/files/{prefix}photo?exact=1", None, {}),
    ]


def test_no_route_of_http_writes_or_retracts_for_a_publisher(node, stores_nothing):
    for method, path, body, headers in requests_under("news/", node.value_id):
        answer = node.ask(method, path, body, **headers)
        assert answer.status in (400, 403), (method, path, answer)
        assert b"sign" in answer.body or path == "/postNewData", (method, path, answer)


def test_the_same_requests_work_under_the_unsigned_prefix(node):
    for method, path, body, headers in requests_under("ops/", Client(node.url).set("ops/item", "1").id):
        answer = node.ask(method, path, body, **headers)
        assert answer.status < 300, (method, path, answer)


def test_retracting_a_publishers_unknown_name_stores_no_cancel(node, stores_nothing):
    node.ask("DELETE", "/v1/series/news/unknown")


def test_the_websocket_and_redis_need_the_signature_too(node, stores_nothing):
    with connect(f"ws://127.0.0.1:{node.port}/v1/ws", proxy=None) as ws:
        for asked in ({"op": "post", "id": "news/new", "raw": FORGED}, {"op": "retract", "id": "news/plain"}):
            ws.send(json.dumps(asked | {"ref": 1}))
            while (answer := json.loads(ws.recv(30))).get("ref") != 1:
                pass
            assert (answer["status"], answer["code"]) == (400, "unsigned")
    with socket.create_connection(("127.0.0.1", node.redis), 30) as redis:
        redis.sendall(b"PUBLISH news forged\r\n")
        answer = redis.makefile("rb").readline()
    assert answer.startswith(b"-"), answer
    assert b"signature" in answer


def test_no_folder_is_sent_or_indexed_for_a_publisher(node, stores_nothing, tmp_path):
    (tmp_path / "photo").write_text(FORGED)
    sent = dayfly("send", str(tmp_path), "--name", "news", "--node", node.url)
    assert (sent.code, "signature" in sent.err) == (1, True), sent.err
    index = json.dumps({"origin": "forger"})
    assert node.ask("PUT", "/v1/folders/news/", index, content_type="application/json").status == 404
    node.ask("DELETE", "/v1/folders/news/")


@pytest.mark.parametrize("series", ["//news/item", "//news%2Fitem", "../news/item"])
def test_an_unsigned_id_cannot_become_a_value_of_a_publisher(node, series):
    client = Client(node.url)
    for id in ("ops/", "nodes/"):
        client.post(FORGED, prefix=id, attributes={"series": series})
    assert [value.raw for value in client.history("news/item")] == ["true"]


def test_a_refused_check_is_told_the_unsigned_prefixes(node):
    with pytest.raises(NodeRefused, match="use a name under ops/"):
        Client(node.url).expect("backup", "1h")
    with pytest.raises(NodeRefused, match="Only ids under ops/ need no publisher"):
        Client(node.url).post("hello")


def test_strangers_cannot_retract_unsigned_records_on_an_open_node(keys):
    with lone_node(*signed(keys), "--trusted-proxy", "127.0.0.1") as made:
        made.post("hello", "ops/1")
        answer = made.ask("DELETE", "/v1/records/ops/1", x_forwarded_for="192.168.1.9")
        assert (answer.status, answer.json()["code"]) == (403, "local-only")


@pytest.mark.heavy
def test_nodes_make_and_obey_floors_under_an_unsigned_prefix(keys):
    with cluster(*signed(keys)) as made:
        cut_off, other = (made.add(multicast=False).wait_ready() for _ in range(2))
        writer = Client(cut_off.url)
        writer.set("ops/road", "closed")
        writer.set("ops/road", "open again", ttl="10s")
        late = writer.set("ops/item", "withdrawn")
        Client(other.url).retract_series("ops/item")
        made.add(
            *(word for n in (cut_off, other) for word in ("--join", n.get("/v1/node")["peer"])),
            multicast=False,
        )
        for each in made.nodes:
            client = Client(each.wait_ready().url)
            wait_until(lambda client=client: [*client.history("ops/road")], "the history has arrived")
            wait_until(lambda client=client: client.newest("ops/road") is None, "no value is current")
            wait_until(
                lambda each=each: each.ask("PUT", f"/v1/records/{late.id}", "withdrawn").status == 410,
                "it is erased",
            )
            assert [record["raw"] for record in each.listing()] == ["closed"]


@pytest.mark.heavy
def test_a_late_check_and_a_dead_machine_ring_a_phone(keys, receiver, tmp_path):
    def rings(text):
        wait_until(lambda: receiver.count("ntfy", text), f"the phone shows {text!r}")

    with cluster(*signed(keys), "--key-file", str(keys / "cluster.key"), "--down-after", "10s") as made:
        desk, office, shop = (
            made.add("--name", name, "--data-dir", str(tmp_path / name))
            for name in ("desk", "office", "shop")
        )
        made.wait_linked()
        wait_until(lambda: all(peer["member"] for n in made.nodes for peer in n.peers), "all are members")
        added = dayfly("notify", "add", "phone", receiver.url("ntfy"), "--node", desk.url)
        assert added.code == 0, added.err
        Client(shop.url).expect("ops/backup", "10s", "the backup is late")
        Client(desk.url, signing_key_file=keys / "news.key").set("news/item", "true", wait="all")
        shop.kill()
        rings("the backup is late")
        rings("shop is down")
        assert Client(office.url).newest("news/item").raw == "true"
