"""The token table on real nodes with real sockets."""

import contextlib
import errno
from dataclasses import replace
from functools import partial

import pytest
import trio

from cluster.engine import readiness
from cluster.keys.cluster_key import ClusterKey
from cluster.protocol import engine_io as io
from cluster.protocol import messages as m
from cluster.protocol import table_messages as tm
from cluster.tables import service
from cluster.tokens.access import NodeAccess
from cluster.tokens.entry import Entry, key_of
from cluster.tokens.service import Confirmation, NoTableError, TableError, TableFullError
from cluster.tokens.table import ENTRIES_MAX, to_wire
from node.data import saved_tokens
from node.data.saved_tokens import SavedTokens
from node.node import Node
from storage import open_store
from tests.cluster.peer import ScriptedPeer, config, running, until

ONCALL = Entry(key_of("oncall"), "oncall", read=("alerts/",))


@pytest.fixture
def start(tmp_path, monkeypatch):
    monkeypatch.setattr(readiness, "ALONE_GRACE_S", 0.05)
    key_file = tmp_path / "cluster.key"
    key_file.write_text(ClusterKey(b"k" * 32).line)
    key_file.chmod(0o600)

    @contextlib.asynccontextmanager
    async def start(name, join=None, *, disk=False, private=True, ready=True, more=()):
        flags = [("name", name), ("key_file", str(key_file))] + [("private", "true")] * private
        flags += [("join", join.peer_address)] if join is not None else []
        flags += [("data_dir", str(tmp_path / name))] * disk
        settings = config(("http", "127.0.0.1:0"), *flags, *more)
        with contextlib.closing(open_store(settings.ttl_ms, None, settings.data_dir)) as store:
            node = Node(settings, store=store)
            async with trio.open_nursery() as nursery:
                await nursery.start(node.run)
                if ready:
                    await until(lambda: node.tokens.is_ready, f"{name} is ready")
                    # The side that dials has its link first. Above `mesh_max` the link need not stay.
                    if join is not None and not more:
                        await until(lambda: node.id in join.cluster.links, f"{name} is linked")
                yield node
                node.close()

    return start


def is_revoked(node, entry=ONCALL):
    held = node.tokens.get(entry.key)
    return held is not None and held.revoked


@pytest.mark.heavy
@pytest.mark.part_fails
async def test_a_change_is_confirmed_by_name_and_cuts_on_every_node(start):
    async with start("a") as a, start("b", a, disk=True) as b, start("c", a, private=False) as c:
        await until(lambda: len(b.cluster.links) == 2, "a full mesh")
        ended = []
        c.tokens.on_revoked(lambda _: 1 / 0)
        c.tokens.on_revoked(ended.extend)
        all_three = Confirmation(("a", "b", "c"), open=("c",), saved=True, has_disk=True, count=1)
        assert await a.tokens.add(ONCALL) == all_three
        assert c.tokens.get(ONCALL.key) == ONCALL
        twin = replace(ONCALL, key=key_of("twin"), password_hash="secret")
        await c.tokens.add(twin)
        assert await b.tokens.revoke("oncall") == replace(all_three, count=2)
        assert set(ended) == {ONCALL, twin}
        assert a.tokens.get(twin.key) == replace(twin, revoked=True, password_hash="")
        assert await a.tokens.revoke("oncall") == replace(all_three, count=0)
        access = {view.name: view.access for view in a.cluster.status().peers}
        assert access == {"b": NodeAccess(anyone_reads=False, anyone_posts=False), "c": NodeAccess()}


async def test_a_node_that_was_off_is_named_and_learns_before_it_is_ready(start):
    """A revoked token does not work on a node that was off, if that node finds a peer."""
    async with start("a") as a:
        async with start("b", a, disk=True):
            await a.tokens.add(ONCALL)
        await until(lambda: not a.cluster.links, "b is gone")
        assert await a.tokens.revoke("oncall") == Confirmation(("a",), ("b",), count=1)
        async with start("b", disk=True, ready=False) as b:
            assert (b.tokens.is_ready, b.tokens.get(ONCALL.key)) == (False, ONCALL)
            await until(lambda: b.tokens.is_ready, "b is ready")
            assert is_revoked(b)
            assert (await a.tokens.revoke("oncall")).saved
    async with start("b", disk=True) as b:
        assert is_revoked(b)
        # It remembers only the address of the other.
        assert (await b.tokens.revoke("oncall")).unconfirmed == (a.peer_address,)


def use_keys(folder, letters):
    (folder / "cluster.key").write_text("\n".join(ClusterKey(bytes([n]) * 32).line for n in letters))


@pytest.mark.heavy
async def test_saved_tokens_follow_a_rotation_but_do_not_enter_another_cluster(start, tmp_path):
    ended = Entry(key_of("ended"), "ended", revoked=True)
    async with start("a", disk=True) as a:
        a.cluster.feed(io.ChangeTable("tokens", [ended]))
        await a.tokens.add(ONCALL)
        use_keys(tmp_path, b"l")
        a.rekey()
    for letters in (b"lm", b"m"):  # by restarts
        use_keys(tmp_path, letters)
        async with start("a", disk=True) as a:
            assert a.tokens.entries() == [ended, ONCALL]
    before = (tmp_path / "a/tokens.jsonl").read_bytes()
    use_keys(tmp_path, b"x")
    async with start("a", disk=True) as a:
        assert a.tokens.entries() == [ended]
    assert (tmp_path / "a/tokens-other-key.jsonl").read_bytes() == before


@pytest.mark.heavy
async def test_a_node_that_is_off_is_named_above_mesh_max(start):
    start = partial(start, more=[("mesh_max", "4")])
    async with start("a") as a, start("b", a), start("c", a), start("d", a), start("f", a):
        engine = a.cluster.engine
        async with start("e", a):
            await until(lambda: len(engine.members) == 6, "all are listed")
            assert (await a.tokens.add(ONCALL)).unconfirmed == ()
        await until(lambda: len(engine.members) == 5, "e is unlisted")
        assert engine.hyparview.partial
        assert (await a.tokens.revoke("oncall")).unconfirmed == ("e",)
        async with start("e", a):
            await until(lambda: len(engine.members) == 6, "e is back")
            assert (await a.tokens.revoke("oncall")).unconfirmed == ()
        await until(lambda: len(engine.members) == 5, "e is unlisted")
        a.cluster.forget_departed("e")
        assert (await a.tokens.revoke("oncall")).unconfirmed == ()


async def test_a_new_node_on_any_free_port_is_not_taken_for_one_that_is_off(start):
    async with start("a") as a:
        async with start("off", a):
            await a.tokens.add(ONCALL)
        await until(lambda: not a.cluster.links, "it has left")
        async with start("new", a) as new:
            topology = a.cluster.engine.topology
            await until(lambda: topology.profile(new.id), "its profile arrives")
            assert (await a.tokens.revoke("oncall")).unconfirmed == ("off",)


async def test_a_full_disk_does_not_confirm_until_it_has_room(start, monkeypatch):
    def full(*_):
        raise OSError(errno.ENOSPC, "No space left on device")

    async with start("a") as a, start("b", a, disk=True) as b:
        await a.tokens.add(ONCALL)
        with monkeypatch.context() as patch:
            patch.setattr(saved_tokens, "replace_file", full)
            assert await a.tokens.revoke("oncall") == Confirmation(("a",), ("b",), has_disk=True, count=1)
            assert is_revoked(b)
        assert await a.tokens.revoke("oncall") == Confirmation(("a", "b"), saved=True, has_disk=True)


async def test_a_peer_that_has_missed_one_of_many_revocations_is_unconfirmed(start, monkeypatch):
    monkeypatch.setattr("cluster.tokens.service.POLL_KEYS_MAX", 1)
    twin = replace(ONCALL, key=key_of("twin"))
    async with start("a") as a, start("b", a) as b:
        for entry in (ONCALL, twin):
            await a.tokens.add(entry)
        table, missed = b.cluster.engine.tokens.table, a.tokens.named("oncall")[-1]
        merge = table.merge
        monkeypatch.setattr(
            table, "merge", lambda entry, **how: entry.key != missed.key and merge(entry, **how)
        )
        monkeypatch.setattr(service, "CONFIRM_S", 0.2)
        assert (await a.tokens.revoke("oncall")).unconfirmed == ("b",)


async def test_a_silent_peer_is_unconfirmed(start, monkeypatch):
    monkeypatch.setattr(service, "CONFIRM_S", 0.1)
    async with start("a") as a, start("b", a) as b:
        monkeypatch.setattr(b.cluster.engine.tokens, "received", lambda *_: [])
        assert (await a.tokens.add(ONCALL)).unconfirmed == ("b",)


@pytest.mark.heavy
async def test_nodes_that_may_be_behind_a_new_peer_are_not_forgotten(start, monkeypatch):
    monkeypatch.setattr(service, "CONFIRM_S", 0.5)
    monkeypatch.setattr("cluster.membership.link_state.LinkState.received", lambda *_: None)
    async with start("a") as a, start("b", a):
        assert (await a.tokens.add(ONCALL)).unconfirmed


async def test_local_entries_stay_local_and_revocations_beat_them(start):
    async with start("a") as a, start("b", a) as b, start("c", a) as c:
        ended = []
        b.tokens.on_revoked(ended.extend)
        anybody = Entry(key_of("nobody"), "push", post=("up",), anonymous=True)
        a.tokens.set_local([ONCALL])
        b.tokens.set_local([ONCALL, anybody])
        assert b.tokens.anonymous() == [anybody]
        await a.tokens.revoke("oncall")
        assert ended == [ONCALL]
        assert c.tokens.entries() == [Entry(ONCALL.key, "oncall", revoked=True)]
        b.tokens.set_local([ONCALL])
        assert (ended, b.tokens.anonymous(), is_revoked(b)) == ([ONCALL, anybody], [], True)


@pytest.mark.heavy
async def test_a_full_table_refuses_additions_and_is_copied_and_revoked(start, monkeypatch):
    monkeypatch.setattr(service, "CONFIRM_S", 60)
    many = [replace(ONCALL, key=key_of(str(n)), post=("x" * 200,)) for n in range(ENTRIES_MAX)]
    async with start("a") as a:
        a.cluster.feed(io.ChangeTable("tokens", many))
        with pytest.raises(TableFullError, match="16,384"):
            await a.tokens.add(ONCALL)
        async with start("b", a, disk=True) as b:
            assert len(b.tokens.named("oncall")) == ENTRIES_MAX
            a.tokens.set_local([ONCALL])
            done = await a.tokens.revoke("oncall")
            assert (done.confirmed, done.saved, done.count) == (("a", "b"), True, ENTRIES_MAX + 1)
            assert (b.tokens.named("oncall"), is_revoked(b)) == ([], True)


async def test_a_nearly_full_table_makes_room_and_confirms_a_revocation(start, monkeypatch):
    for name, value in (("table.KEPT_MAX", 4), ("table.WITNESSES", 2), ("service.ENTRIES_MAX", 5)):
        monkeypatch.setattr(f"cluster.tokens.{name}", value)
    days_ms = [day * 86_400_000 for day in range(1, 12)]
    jobs = [Entry(key_of(str(ms)), "ci", created_ms=ms, expires_ms=ms + 1) for ms in days_ms]
    async with start("a") as a, start("b", a) as b:
        await until(lambda: a.cluster.links, "they are linked")
        for entry in jobs:
            assert (await a.tokens.add(entry)).confirmed == ("a", "b")
        assert a.tokens.entries() == b.tokens.entries() == jobs[-4:]
        with pytest.raises(TableError, match="check the clocks"):
            await a.tokens.add(jobs[0])
        assert (await b.tokens.revoke("ci")).confirmed == ("a", "b")


async def test_without_a_cluster_key_there_is_no_table(tmp_path):
    SavedTokens(tmp_path).write([ONCALL])
    async with running(config()) as node:
        node.tokens.use_disk(SavedTokens(tmp_path))
        for change in (partial(node.tokens.add, ONCALL), partial(node.tokens.revoke, "oncall")):
            with pytest.raises(NoTableError, match="need a cluster key"):
                await change()
        peer = await ScriptedPeer.connect(node)
        assert m.TOKENS_FEATURE not in (await peer.link(node, features=[m.TOKENS_FEATURE])).features
        await peer.send(tm.TokenEntries([to_wire(ONCALL)], more=False), m.Want(bytes(32)))
        while not isinstance(await peer.receive(), m.Gone):
            pass
        assert (node.tokens.entries(), node.tokens.is_ready) == ([], True)
