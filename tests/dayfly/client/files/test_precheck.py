"""A large file that has no chance is refused before it is read, and every other file is read."""

import io
from random import Random

import pytest

from cluster.tokens.entry import Entry, key_of, new_token
from dayfly.cli.folders.sending import FolderSender, SendOptions
from dayfly.client import Client, NodeRefused
from dayfly.client.files.folders import read_folder
from node.settings.tokens_file import format_line
from tests.api.nodes import lone_node
from tests.dayfly.commands import answering
from tests.files import MIB, noise
from tests.processes import free_port

pytestmark = pytest.mark.heavy

FULL, POSTS_ONLY = (new_token(Random(seed)) for seed in range(2))


class ReadBegun(Exception):
    pass


def stop_reading(progress):
    raise ReadBegun


@pytest.fixture(autouse=True)
def every_file_is_large(monkeypatch):
    monkeypatch.setattr("dayfly.client.files.precheck.UNCHECKED_BYTES_MAX", 0)


@pytest.fixture(scope="module")
def small(tmp_path_factory):
    """The URL of a private node that takes 1 MiB."""
    tokens = tmp_path_factory.mktemp("node") / "tokens"
    entries = (
        Entry(key_of(FULL), "full", read=("",), post=("",)),
        Entry(key_of(POSTS_ONLY), "posts", post=("up/",)),
    )
    tokens.write_text("".join(f"{format_line(entry)}\n" for entry in entries))
    with lone_node("--files-max", "1MiB", "--private", "--tokens-file", str(tokens)) as node:
        yield node.wait_ready().url


def send(client, size):
    client.send(io.BytesIO(bytes(size)), name="large", on_progress=stop_reading)


@pytest.mark.parametrize("token", [FULL, POSTS_ONLY], ids=["full", "posts only"])
def test_a_file_above_the_limit_is_refused_unread(small, token):
    with pytest.raises(NodeRefused, match=f"size {MIB + 1} does not fit.*--files-max") as refused:
        send(Client(small, token=token), MIB + 1)
    assert (refused.value.status, refused.value.code) == (507, "no-room")
    with pytest.raises(ReadBegun):
        send(Client(small, token=token), MIB)


@pytest.mark.parametrize("token", ["wrong", None])
def test_a_wrong_token_is_refused_before_the_file_is_read(small, token):
    with pytest.raises(NodeRefused) as refused:
        send(Client(small, token=token), 1)
    assert refused.value.status == 401


def test_a_folder_with_such_a_file_is_refused_unread(small, tmp_path):
    (tmp_path / "a").write_bytes(b"a")
    (tmp_path / "b").write_bytes(bytes(MIB + 1))
    with pytest.raises(NodeRefused, match=r"no-room.*--files-max"):
        FolderSender(Client(small, token=FULL), tmp_path, SendOptions(), None).send(stop_reading)


def test_a_token_that_cannot_see_the_limit_sends_the_other_files_of_the_folder(small, tmp_path):
    for name, size in {"a": 1, "b": MIB + 1, "c": MIB + 2, "d": 2}.items():
        (tmp_path / name).write_bytes(bytes(size))
    moves = []
    sender = FolderSender(Client(small, token=POSTS_ONLY), tmp_path, SendOptions(name="some"), None)
    sent = sender.send(moves.append)
    assert sorted(sent.files) == ["up/some/a", "up/some/d"]
    assert (sent.stop.status, sent.stop.code) == (507, "no-room")
    assert max(move.done for move in moves if move.step == "read") == 3
    assert read_folder(Client(small, token=FULL), "up/some/").missing == ["b", "c"]


def test_a_node_that_does_not_answer_yet_may_take_the_file(small):
    absent = f"http://127.0.0.1:{free_port()}"
    with answering(b"HTTP/1.1 503 No\r\nContent-Length: 12\r\n\r\ncatching up\n") as starting:
        for urls in ([absent], [small, absent], [small, starting]):
            with pytest.raises(ReadBegun):
                send(Client(*urls, token=FULL), MIB + 1)


def test_bytes_from_before_a_lower_limit_can_be_sent_again_under_any_name(tmp_path):
    data = noise(2 * MIB)
    with lone_node("--data-dir", str(tmp_path)) as node:
        Client(node.wait_ready().url).send(io.BytesIO(data), name="old")
    with lone_node("--data-dir", str(tmp_path), "--files-max", "1MiB") as node:
        client = Client(node.wait_ready().url)
        assert [client.send(io.BytesIO(data), name=name).id for name in ("old", "new")] == ["old", "new"]
        with pytest.raises(NodeRefused, match="--files-max"):
            send(client, 3 * MIB)
