"""`dayfly rekey`, started again from what was on the disk after each of its writes."""

import contextlib
import shutil

import msgspec
import pytest
import trio

from api.routes.admin import InviteError
from cluster.engine import readiness
from cluster.keys.cluster_key import ClusterKey
from cluster.protocol import engine_io as io
from cluster.protocol.table_messages import RegistryEntry
from cluster.tables import service
from cluster.tokens.entry import Entry, key_of
from dayfly.cli.access.invite import report_key
from dayfly.running import members
from dayfly.running.kept_rules import rule_names
from dayfly.running.members import Members
from node.apps.alerts.notify.rule import Rule
from node.data import saved_tokens
from node.node import Node
from node.schema.admin import RekeyRequest
from storage import open_store
from storage.data_dir import replace_file
from tests.cluster.peer import config, until

pytestmark = pytest.mark.heavy

OLD = ClusterKey(b"k" * 32)
KEPT, HELD, LATE = (Entry(key_of(name), name, read=("",)) for name in ("kept", "held", "late"))
REMOVE = RekeyRequest(remove=["gone"], keep=["kept"])


@pytest.fixture
def start(tmp_path, monkeypatch):
    monkeypatch.setattr(readiness, "ALONE_GRACE_S", 0.05)
    monkeypatch.setattr(service, "CONFIRM_S", 0.2)
    monkeypatch.setattr(service, "READY_S", 0.2)
    monkeypatch.setattr(members, "LINK_S_MAX", 30)

    @contextlib.asynccontextmanager
    async def start(name, *joined):
        folder = tmp_path / name
        if not folder.exists():
            folder.mkdir()
            replace_file(folder / "key", OLD.line.encode())
        flags = [("name", name), ("key_file", str(folder / "key")), ("data_dir", str(folder / "data"))]
        settings = config(("http", "127.0.0.1:0"), *flags, *(("join", node.peer_address) for node in joined))
        with contextlib.closing(open_store(settings.ttl_ms, None, settings.data_dir)) as store:
            node = Node(settings, store=store)
            async with trio.open_nursery() as nursery:
                await nursery.start(node.run)
                yield node
                node.close()

    return start


def valid(node):
    return [entry.name for entry in node.tokens.entries() if not entry.revoked]


async def test_no_crash_leaves_the_new_key_with_a_token_of_the_removed_machine(start, tmp_path, monkeypatch):
    crashes = []

    def write_and_copy(path, data):
        replace_file(path, data)
        if tmp_path / "a" in path.parents:
            crashes.append(name := f"crash{len(crashes)}")
            (tmp_path / name / "data").mkdir(0o700, parents=True)
            for file in ("key", "data/tokens.jsonl"):
                shutil.copy(tmp_path / "a" / file, tmp_path / name / file)

    async with start("a") as a, start("gone", a) as gone:
        await until(lambda: a.cluster.links, "they are linked")
        for entry in (KEPT, HELD):
            await a.tokens.add(entry)
        revoke = a.tokens.revoke

        async def revoke_and_get_one_more(name):
            confirmation = await revoke(name)
            gone.cluster.feed(io.ChangeTable("tokens", [LATE]))
            await until(lambda: a.tokens.get(LATE.key), "the late token arrives")
            return confirmation

        with monkeypatch.context() as patch:
            patch.setattr(a.tokens, "revoke", revoke_and_get_one_more)
            for module in (members, saved_tokens):
                patch.setattr(module, "replace_file", write_and_copy)
            assert (await Members(a).rekey(REMOVE)).revoked == ["held", "late"]

    finished = 0
    for name in crashes:
        async with start(name) as again:
            if again.cluster.security.fingerprint != OLD.fingerprint:
                assert valid(again) == ["kept"], name
                assert (await Members(again).rekey(REMOVE)).revoked == []
                finished += 1
    assert finished


def add_rule(node, key, name, version=1, url="nowhere"):
    value = msgspec.json.encode(Rule(name, url, 1))
    node.cluster.registry.write([RegistryEntry(f"rule/{key}", version, value)])


def rules(node):
    return sorted(rule_names(node.cluster.registry.table).values())


async def test_each_node_drops_the_rules_that_are_not_kept(start, monkeypatch, capsys):
    """The removed machine knows each destination's URL and secret, and may have added one."""
    async with start("a") as a, start("b", a) as b, start("gone", a) as gone:
        await until(lambda: len(a.cluster.links) == len(b.cluster.links) == 2, "a full mesh")
        await a.tokens.add(KEPT)
        for name in ("kept", "altered", "chat"):
            add_rule(a, name, name)
        for name, why in (
            ("kept", "a token and a destination"),
            ("token:chat", "no token"),
            ("destination:x", "no destination 'x'"),
            ("x", "token or destination"),
        ):
            with pytest.raises(InviteError, match=why):
                await Members(a).rekey(RekeyRequest(keep=[name]))
        request = RekeyRequest(remove=["gone"], keep=["rule:kept", "altered"])
        plan = await Members(a).rekey(msgspec.structs.replace(request, dry_run=True))
        assert (plan.dropped_rules, rules(a)) == (["chat"], ["altered", "chat", "kept"])
        revoke = a.tokens.revoke

        async def revoke_and_get_a_rule(name):
            confirmation = await revoke(name)
            add_rule(gone, "late", "late", version=2**63 - 1)
            await until(lambda: "late" in rules(a), "the late rule arrives")
            return confirmation

        monkeypatch.setattr(a.tokens, "revoke", revoke_and_get_a_rule)
        view = await Members(a).rekey(request)
        assert (view.revoked, rules(a)) == (["kept"], ["altered", "kept"])
        report_key(a, view)
        said = " ".join(capsys.readouterr().err.split())
        assert "Alerts have stopped. Dropped destinations: chat, late." in said
        assert "Kept destinations: altered, kept." in said

        add_rule(gone, "later", "later")
        add_rule(gone, "altered", "altered", version=2, url="elsewhere")
        add_rule(gone, "last", "last")
        await until(lambda: "last" in rules(b), "the removed machine still reaches b")
        taken = await Members(b).rekey(RekeyRequest(invitation=view.lines[0]))
        assert {"altered", "last", "later"} <= set(taken.dropped_rules)
        assert rules(b) == taken.kept_rules == ["kept"]
        await until(lambda: rules(a) == ["kept"], "both agree")
    async with start("b") as b:
        assert rules(b) == ["kept"]


async def test_the_command_can_be_repeated_after_the_name_is_forgotten(start):
    async with start("a") as a, start("b", a) as b, start("gone", a) as gone:
        await until(lambda: len(a.cluster.links) == len(b.cluster.links) == 2, "a full mesh")
        await a.tokens.add(KEPT)
        await Members(a).rekey(REMOVE)
        gone.cluster.dial_now(a.peer_address)
        await until(lambda: any(p.address == "127.0.0.1" for p in a.cluster.status().peers), "a refuses it")
        again = await Members(a).rekey(REMOVE)
        # A refused caller has no name, so it cannot be told from a node that has missed the key.
        assert (again.staying, len(again.lines)) == (["b", "127.0.0.1"], 2)
        assert (await Members(b).rekey(RekeyRequest(invitation=again.lines[0]))).linked == ["a"]
        assert (valid(a), valid(b)) == (["kept"], ["kept"])
        await until(lambda: not gone.cluster.links, "the removed node is alone")
        with pytest.raises(InviteError, match="no peer is called 'typo'"):
            await Members(a).rekey(RekeyRequest(remove=["typo"]))


async def test_valid_tokens_are_revoked_first_and_expired_ones_are_only_counted(start, monkeypatch, capsys):
    expired = [Entry(key_of(str(n)), f"ci-{n}", expires_ms=1) for n in range(1_200)]
    async with start("a") as a:
        a.cluster.feed(io.ChangeTable("tokens", [HELD, LATE, *expired]))
        calls, revoke = [], a.tokens.revoke
        monkeypatch.setattr(a.tokens, "revoke", lambda *names: calls.append(names) or revoke(*names))
        view = await Members(a).rekey(RekeyRequest())
        assert (calls, len(view.revoked)) == ([("held", "late")], 1_202)
        assert all(entry.revoked for entry in a.tokens.entries())
        report_key(a, view)
        assert "Revoked: held, late, 1,200 that had expired." in capsys.readouterr().err
