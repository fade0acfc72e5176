"""The Python client sends and fetches files, also if connections break and nodes die."""

import hashlib
import io
import os
import signal
from pathlib import Path

import pytest
import trio

from dayfly.client import BadOption, Client, FileProgress, NodeRefused, NodeUnreachable
from dayfly.client.async_client import TrioClient
from node.inputs.names import safe_name
from tests.api.nodes import lone_node
from tests.files import MIB, noise, post_manifest, put, wait_state
from tests.processes import NodeProcess, cluster, wait_until
from tests.relay import relay_to
from validator.manifest import FileHasher

DATA = noise(12 * MIB + 5)


@pytest.fixture
def node(shared_node) -> NodeProcess:
    """Run one node that has the file `data`."""
    started = shared_node()
    if started.ask("HEAD", "/v1/files/data").status == 404:
        put(started, "data", DATA)
    return started


def fetched(client: Client, id: str) -> bytes:
    """Return the bytes of a file."""
    client.fetch(id, stream := io.BytesIO())
    return stream.getvalue()


@pytest.mark.parametrize("size", [0, 1, MIB, MIB + 1])
@pytest.mark.also_https
def test_a_file_comes_back_as_it_was_sent(node: NodeProcess, tmp_path: Path, size: int) -> None:
    """The name gives the id and the type. Attributes and the life arrive, too."""
    client, path = Client("127.0.0.1:1", node.url), tmp_path / f"Grüße #{size}?.png"
    path.write_bytes(noise(size))
    file = client.send(path, attributes={"title": "日本"}, ttl="10m", wait="all")
    assert (file.id, file.type, file.expires_at - file.time_stamp) == (path.name, "image/png", 600_000)
    assert [r.attributes["title"] for r in client.list(prefix=file.id)] == ["日本"]
    assert [each.id for each in client.files(last=2)][-1] == file.id
    with pytest.raises(FileExistsError):
        client.fetch(file.id, tmp_path)
    path.write_text("old")
    client.fetch(file.id, tmp_path, force=True)
    assert ([*tmp_path.iterdir()], path.read_bytes()) == ([path], noise(size))


@pytest.mark.heavy
@pytest.mark.also_https
def test_a_broken_connection_costs_little(node: NodeProcess) -> None:
    """An upload and a download continue where they stopped."""
    data = b"cut" + DATA[3:]  # bytes that the node holds would not be uploaded
    with relay_to(node.port) as relay:
        relay.cut_at(11 * MIB)
        Client(relay.url).send(io.BytesIO(data), id="cut")
        uploaded = relay.passed
        relay.cut_at(uploaded + 11 * MIB)
        assert fetched(Client(relay.url), "cut") == data
    assert relay.cuts == 2
    assert max(uploaded, relay.passed - uploaded) < 23 * MIB


@pytest.mark.also_https
def test_no_bytes_are_sent_in_vain(node: NodeProcess) -> None:
    """The client sees before the upload that the node has the file, or another one with this id."""
    with relay_to(node.port) as relay:
        assert Client(relay.url).send(io.BytesIO(DATA), id="data").size == len(DATA)
        with pytest.raises(NodeRefused, match="another file has the id 'data'"):
            Client(relay.url).send(io.BytesIO(DATA[::-1]), id="data")
    assert relay.passed < MIB


@pytest.mark.parametrize(("later", "error"), [(b"abd", NodeRefused), (b"a", BadOption)])
def test_a_file_that_changes_is_not_published(
    node: NodeProcess, tmp_path: Path, later: bytes, error: type[Exception]
) -> None:
    """Nobody gets a mixture of two versions."""
    path = tmp_path / "changes"
    path.write_bytes(DATA[:MIB] + b"abc")

    def change(progress: FileProgress) -> None:
        if progress.step == "upload":
            path.write_bytes(DATA[:MIB] + later)

    with pytest.raises(error):
        Client(node.url).send(path, on_progress=change)
    assert Client(node.url).get("changes") is None


@pytest.mark.heavy_after_first
@pytest.mark.parametrize(
    ("part", "most"), [(DATA[:-9], MIB), (DATA, MIB), (b"rot", 25 * MIB)], ids=["most", "all", "rot"]
)
def test_a_download_uses_what_an_earlier_one_left(
    node: NodeProcess, tmp_path: Path, part: bytes, most: int
) -> None:
    """If that part is damaged, the client downloads everything."""
    (tmp_path / f"data.{hashlib.sha256(DATA).hexdigest()[:8]}.part").write_bytes(part)
    with relay_to(node.port) as relay:
        Client(relay.url).fetch("data", tmp_path)
    assert os.listdir(tmp_path) == ["data"]
    assert (tmp_path / "data").read_bytes() == DATA
    assert relay.passed < most


@pytest.mark.heavy
def test_wrong_bytes_never_get_the_name_of_the_file(tmp_path: Path) -> None:
    """The disk of the node changes a file after the node has checked it."""
    with lone_node("--data-dir", str(tmp_path / "node")) as node:
        put(node, "rots", b"a" * 777)
        fetched(Client(node.url), "rots")
        (kept,) = [path for path in tmp_path.glob("node/files/*/*") if path.stat().st_size == 777]
        kept.write_bytes(b"b" * 777)
        with pytest.raises(NodeUnreachable, match="SHA-256"):
            Client(node.url).fetch("rots", tmp_path)
    assert os.listdir(tmp_path) == ["node"]


@pytest.mark.parametrize(
    ("name", "safe"),
    [
        ("../../.bashrc", "bashrc"),
        ("..", "file"),
        ("a\\b", "b"),
        ("-rf", "rf"),
        ("\u202e.x", "x"),
        ("/", "file"),
        ("é" * 255, "é" * 127),
    ],
)
def test_a_stranger_cannot_choose_the_path(node: NodeProcess, tmp_path: Path, name: str, safe: str) -> None:
    """Whatever name a manifest has, the file is saved in the given folder, and is visible there."""
    assert safe_name(name) == safe
    post_manifest(node, tmp_path.name, name=name, size=0, sha256=FileHasher().manifest("", "").sha256)
    Client(node.url).fetch(tmp_path.name, tmp_path)
    assert os.listdir(tmp_path) == [safe]


async def test_the_client_for_trio_moves_files(node: NodeProcess) -> None:
    """It reports progress in the thread of trio."""
    client, stream, times = TrioClient(node.url), io.BytesIO(), list[float]()
    await client.send(io.BytesIO(b"hi"), id="trio", on_progress=lambda _: times.append(trio.current_time()))
    await client.fetch("trio", stream)
    assert (stream.getvalue(), len(await client.files(prefix="trio")), bool(times)) == (b"hi", 1, True)


@pytest.mark.heavy
@pytest.mark.usefixtures("patient_probes")
@pytest.mark.also_https
def test_the_next_node_takes_over() -> None:
    """One node keeps no files, one dies in an upload, and one dies in a download."""
    with cluster() as c:
        c.add("--files", "off")
        off, first, second, third = c.start(3)
        with relay_to(first.port) as relay:
            relay.cut_at(5 * MIB, first.kill)
            file = Client(off.url, relay.url, second.url).send(io.BytesIO(DATA), id="f", wait="all")
        assert file.reach is not None
        assert (relay.cuts, file.reach.ok, file.reach.of) == (1, 2, 2)
        wait_until(lambda: off.records == 1, "the record arrives")
        assert fetched(Client(off.url), "f") == DATA
        with relay_to(second.port) as relay:
            relay.cut_at(5 * MIB, second.kill)
            assert fetched(Client(relay.url, third.url), "f") == DATA
            assert relay.cuts == 1


@pytest.mark.heavy
@pytest.mark.also_https
def test_a_node_that_hangs_is_left(node: NodeProcess) -> None:
    """Its process stops in the middle of an upload, but its connection stays open."""
    with lone_node() as first:

        def freeze(progress: FileProgress) -> None:
            if progress.step == "upload" and progress.done > MIB:
                first.signal(signal.SIGSTOP)

        Client(first.url, node.url, timeout_s=5).send(io.BytesIO(DATA), id="hangs", on_progress=freeze)
    assert fetched(Client(node.url), "hangs") == DATA


@pytest.mark.heavy
def test_a_file_is_sent_again_if_its_only_holder_dies(monkeypatch: pytest.MonkeyPatch) -> None:
    """The first node dies after the upload, while the client waits for the others."""
    # After the second upload, the client waits this long for the dead node. Retries keep their own limit.
    monkeypatch.setattr("dayfly.client.files.upload.STALL_S", 1.0)
    with cluster("--files", "all", "--file-rate", "500kB") as c:
        first, second = c.start(2)

        def kill(progress: FileProgress) -> None:
            if progress.step == "spread" and first.answers:
                wait_state(second, "f", "fetching")
                first.kill()

        Client(first.url, second.url).send(io.BytesIO(DATA), id="f", wait="all", on_progress=kill)
        assert fetched(Client(second.url), "f") == DATA


@pytest.mark.heavy
@pytest.mark.also_https
def test_an_upload_waits_for_a_node_that_restarts(tmp_path: Path) -> None:
    """It continues with the bytes that the node has on its disk."""
    with lone_node("--data-dir", str(tmp_path)) as node, relay_to(node.port) as relay:

        def restart() -> None:
            node.kill()
            node.start()

        relay.cut_at(47 * MIB, restart)
        Client(relay.url).send(io.BytesIO(DATA * 4), id="f")
        assert relay.cuts == 1
        assert relay.passed < 90 * MIB
        assert fetched(Client(node.url), "f") == DATA * 4


def test_sending_again_does_not_pretend_to_shorten_a_life(node: NodeProcess) -> None:
    """The node would refuse this, so the client must not skip the upload and report success."""
    with pytest.raises(NodeRefused, match="another ttl"):
        Client(node.url).send(io.BytesIO(DATA), id="data", ttl="10m")


def test_force_keeps_a_file_private_and_replaces_no_link(node: NodeProcess, tmp_path: Path) -> None:
    """A link such as /dev/stdout must stay what it is."""
    client, private, link = Client(node.url), tmp_path / "private", tmp_path / "link"
    private.touch(0o600)
    link.symlink_to(private)
    client.fetch("data", private, force=True)
    assert private.stat().st_mode & 0o777 == 0o600
    with pytest.raises(OSError, match="a link or a device"):
        client.fetch("data", link, force=True)


def test_a_file_without_a_size_is_read_like_a_pipe(node: NodeProcess) -> None:
    """Files in /proc claim that one can seek in them."""
    assert Client(node.url).send("/proc/version").size == len(Path("/proc/version").read_bytes())


@pytest.mark.heavy
def test_only_a_named_node_gets_the_token_after_a_redirection() -> None:
    """If the user has not named it, the error says so."""
    with cluster("--read-token", "secret") as c:
        off, holder = c.add("--files", "off").wait_ready(), c.add().wait_ready()
        put(holder, "file", b"bytes")
        alone = Client(off.url, token="secret")
        wait_until(lambda: alone.get("file") is not None, "the record has arrived")
        assert fetched(Client(off.url, holder.url, token="secret"), "file") == b"bytes"
        with pytest.raises(NodeUnreachable, match="add it to --node"):
            fetched(alone, "file")
