"""A transfer waits for a node that checks a large file, but not for one that is frozen."""

import io
import time
from contextlib import contextmanager
from functools import partial

import pytest

from dayfly.client import Client, NodeUnreachable
from dayfly.client.files import upload
from dayfly.client.transfer import CHECK_BYTES_PER_S, FileTransfer
from storage import system
from tests.dayfly.client.mock_node import mock_node
from tests.files import MIB, folders, noise, put
from tests.processes import wait_until
from tests.system.durable import durable_node, running

DATA = noise(4 * MIB)
TIMEOUT_S = 2.0


class GivenUp(Exception):
    pass


def ask(mock, work_s, concurrent=1):
    transfer = FileTransfer(Client(mock.url).addresses, TIMEOUT_S, None, concurrent=concurrent)
    with transfer.ask("POST", "/work", checked_bytes=round(work_s * CHECK_BYTES_PER_S)) as response:
        return response.status


@pytest.mark.also_https
def test_a_node_that_answers_probes_gets_the_time_for_all_files_that_share_its_disk():
    with mock_node() as mock:
        mock.answer = lambda _: time.sleep(1.5 * TIMEOUT_S) or b"{}"
        assert ask(mock, work_s=1, concurrent=600) == 200


@pytest.mark.parametrize(
    ("work_s", "probe_s"),
    [
        pytest.param(3600, 60, id="frozen"),
        pytest.param(TIMEOUT_S + 0.5, 0, id="too slow", marks=pytest.mark.heavy),
        pytest.param(TIMEOUT_S / 2, 0, id="small file", marks=pytest.mark.heavy),
    ],
)
def test_any_other_node_is_left(work_s, probe_s):
    with mock_node() as mock:
        mock.may_answer.clear()
        mock.probe_s = probe_s
        with pytest.raises(NodeUnreachable, match=r"\(timed out\)"):
            ask(mock, work_s)
        assert work_s > TIMEOUT_S or not mock.probes


@pytest.mark.heavy
def test_a_node_that_freezes_during_its_work_is_left():
    def freeze(_):
        time.sleep(1.5 * TIMEOUT_S)
        mock.probe_s = 60
        time.sleep(60)

    with mock_node() as mock:
        mock.answer = freeze
        with pytest.raises(NodeUnreachable, match=r"\(timed out\)"):
            ask(mock, work_s=3600)
        assert mock.probe_s


def delay_reads(log, chunk_s):
    """Runs in the node. While `log` exists, each read of a chunk adds its number there, and takes longer."""
    pread = system.pread

    def slow(fd, length, offset):
        if length == MIB and log.exists():
            with log.open("a") as file:
                file.write(str(offset // MIB))
            time.sleep(chunk_s)
        return pread(fd, length, offset)

    system.pread = slow


@contextmanager
def slow_node(tmp_path, chunk_s):
    node = durable_node(tmp_path / "data")
    node.alone = lambda: True
    node.prepare = partial(delay_reads, tmp_path / "reads", chunk_s)
    with running(node):
        yield node.wait_ready()


@pytest.mark.heavy
@pytest.mark.parametrize("case", ["copy", "renewal", "resumed"])
def test_send_outlasts_its_timeout_while_the_node_reads(tmp_path, monkeypatch, case):
    def stop(progress):
        if progress.step == "upload" and progress.done == 3 * MIB:
            raise GivenUp

    monkeypatch.setattr("dayfly.client.transfer.CHECK_BYTES_PER_S", 10_000)
    with slow_node(tmp_path, chunk_s=2) as node:
        send = partial(Client(node.url, timeout_s=5).send, name="a", version=True, resume_dir=tmp_path)
        if case == "resumed":
            with pytest.raises(GivenUp):
                send(io.BytesIO(DATA), on_progress=stop)
            (folder,) = folders(tmp_path / "data")
            wait_until(lambda: (folder / "bytes").stat().st_size, "some bytes have arrived")
        else:
            put(node, "a" if case == "renewal" else "b", DATA)
            monkeypatch.setattr(upload, "is_stale", lambda *_: True)
        node.process.terminate()
        node.process.wait()
        node.start().wait_ready()
        (tmp_path / "reads").touch()
        monkeypatch.setattr("dayfly.client.transfer.STALL_S", 0)  # A second try must not hide a timeout.
        assert send(io.BytesIO(DATA)).size == len(DATA)
        assert (tmp_path / "reads").read_text() == "0123"
