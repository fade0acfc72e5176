"""When the warnings of what runs out begin and end, also across a restart."""

import errno
from dataclasses import replace
from types import SimpleNamespace

import pytest
from cryptography import x509

from api.access.grant import EVERYTHING
from api.access.named import NamedTokens
from cluster.protocol.engine_io import Now
from cluster.protocol.table_messages import VALUE_BYTES_MAX, RegistryEntry
from cluster.registry.table import RegistryTable
from cluster.tokens.entry import Entry, key_of
from node.apps.alerts.members.health import Health, subject_of
from node.apps.alerts.members.health_checks import StoreCheck
from node.apps.alerts.members.running_out import FilesCheck, TokenCheck, certificate_findings
from node.apps.alerts.status.troubles import shown_troubles, trouble_warning
from node.apps.files.room import Room
from node.schema.file_error import FileError
from node.settings.self_signed import expiry_of, new_private_key, self_signed
from node.settings.tokens_file import read_tokens_file
from storage import StoreLimits, open_store
from storage.files import BlobStore
from tests.dayfly.commands import dayfly

START_MS = 1_800_000_000_000
MINUTE = 1 / 1440  # in days


class World:
    """Members that share a registry, a table of tokens and a clock."""

    def __init__(self):
        self.table, self.tokens, self.day = RegistryTable(), {}, 0
        self.lookup = SimpleNamespace(get=self.tokens.get, entries=self.tokens.values, changes=0)

    def wall_ms(self):
        return START_MS + round(self.day * 86_400_000)

    def now(self):
        return Now(self.wall_ms() / 1000, self.wall_ms())

    def write(self, entries):
        for entry in entries:
            self.table.merge(entry, bounded=False)

    def token(self, name, days):
        end_ms = self.wall_ms() + round(days * 86_400_000)
        entry = Entry(key_of(name), name, ("",), expires_ms=end_ms, created_ms=self.wall_ms())
        self.tokens[entry.key] = entry
        self.lookup.changes += 1
        return entry

    def start(self, member="A"):
        self.write([RegistryEntry(f"member/{member}", 1, b"{}")])
        machines = SimpleNamespace(own_id=member, others=list)
        health = Health(f"{member}{self.day}", member, self.table, self.write, machines, set)
        health.tokens = TokenCheck(health, self.lookup, self.wall_ms)
        health.checks.append(health.tokens)
        return health

    def on(self, day, health, *used):
        """Return the node's published troubles on that day, with a question mark for a warning."""
        self.day = day
        for entry in used:
            health.tokens.note_use(entry, self.wall_ms())
        health.update(self.wall_ms())
        return [subject_of(each.kind) + "?" * each.is_warning for each in health.own if each.is_published]


@pytest.fixture
def world():
    return World()


def test_a_certificate_warns_and_then_rings_again_without_an_all_clear(world):
    def start():
        health = world.start()
        health.checks.append(lambda: certificate_findings(health, expiry, world.wall_ms()))
        return health

    expiry = expiry_of(x509.load_pem_x509_certificate(self_signed(new_private_key(), [], START_MS)))
    node = start()
    assert [world.on(day, node) for day in (761, 763)] == [[], ["certificate?"]]
    node = start()
    assert world.on(823, node) == ["certificate?", "certificate"]
    (shown,) = shown_troubles(node.own)
    assert (
        trouble_warning("pi", shown).found == "pi serves a certificate that expired on 2029-04-16 08:00 UTC"
    )
    assert "dayfly init --certificate" in trouble_warning("pi", shown).fix
    expiry = None
    assert world.on(824, node) == []


@pytest.mark.parametrize(("life", "warned"), [(90, 81), (365, 351), (10, 9)])
def test_a_token_in_use_is_named_from_its_last_tenth_until_a_week_after_its_end(world, life, warned):
    node, token = world.start(), world.token("oncall", life)
    assert world.on(warned - 0.5, node, token) == []
    assert world.on(warned, node) == ["token?"]
    before = node.own
    node = world.start()
    assert (world.on(life - MINUTE, node), node.own) == (["token?"], before)
    assert world.on(life, node) == ["token?"]
    assert world.on(life, node, token) == world.on(life + 6.9, world.start()) == ["token?", "token"]
    assert world.on(life + 7, node, token) == []


def test_a_token_that_is_first_seen_after_its_end_rings_once_until_it_is_revoked(world):
    node, token = world.start(), world.token("monthly", 90)
    assert world.on(92, node, token) == ["token"]
    world.tokens[token.key] = replace(token, revoked=True)
    assert world.on(92, node) == []


def test_the_warning_of_a_token_is_right_again_once_a_wrong_clock_is_set(world):
    node, token = world.start(), world.token("weekly", 90)
    assert world.on(85, node, token) == ["token?"]
    assert [world.on(day, node) for day in (3650, 85)] == [[], ["token?"]]
    assert world.on(10, world.start()) == []  # It turns out that day 85 was wrong too.


def test_an_open_feed_keeps_its_token_in_use(world):
    node, token = world.start(), world.token("phone", 90)
    named = NamedTokens(world.tokens, world.wall_ms, node.tokens.note_use, node.tokens.note_cut)
    grant = named.grant(token, EVERYTHING)
    assert world.on(85, node) == []
    assert grant.is_valid()  # The server asks this as long as the feed is open.
    assert world.on(85, node) == ["token?"]
    world.day = 90
    assert not grant.is_valid()
    assert world.on(90, node) == ["token?"]  # The question alone cuts nobody off.
    grant.on_cut()
    assert world.on(90, node) == ["token?", "token"]


def test_short_lived_and_unused_tokens_stay_quiet(world):
    node = world.start()
    hour, week, unused = world.token("ci", 1 / 24), world.token("week", 7), world.token("unused", 90)
    for day in (0, 59 * MINUTE, 61 * MINUTE, 6.9, 7.1):
        assert world.on(day, node, hour, week, unused) == []
    assert world.on(89, node) == world.on(91, node) == []


def test_a_line_of_the_tokens_file_lives_from_the_time_of_its_file(world):
    node = world.start()
    lines = [replace(world.token(name, days), created_ms=0) for name, days in (("ci", 1 / 24), ("tv", 90))]
    node.tokens.note_file(lines, START_MS)
    assert world.on(59 * MINUTE, node, *lines) == []
    world.day = 84
    node.tokens.note_file(lines, world.wall_ms())  # another line was added
    assert world.on(85, node, *lines) == ["token?"]
    world.tokens[lines[1].key] = later = replace(lines[1], expires_ms=START_MS + 200 * 86_400_000)
    assert world.on(85, node, later) == []


@pytest.mark.parametrize(("life", "found"), [("90d", [["token?"], ["token?", "token"]]), ("7d", [[], []])])
def test_a_line_from_token_hash_keeps_its_age_in_a_fresh_file(world, tmp_path, life, found):
    (path := tmp_path / "tokens").write_text(
        dayfly("token", "hash", "tv", "--read", "*", "--expires", life).out
    )
    (line,) = read_tokens_file(path)
    world.tokens[line.key] = line
    last_day = (line.expires_ms - START_MS) / 86_400_000
    world.day = last_day - 0.5
    node = world.start()
    node.tokens.note_file([line], world.wall_ms())
    assert [world.on(day, node, line) for day in (world.day, last_day + MINUTE)] == found


def test_a_new_line_of_the_same_name_is_a_successor_from_the_time_of_its_file(world, monkeypatch):
    node, old = world.start(), replace(world.token("tv", 90), created_ms=0)
    node.tokens.note_file([old], START_MS)
    assert world.on(91, node, old) == ["token"]
    world.tokens[key_of("new")] = new = replace(old, key=key_of("new"), expires_ms=None)
    world.lookup.changes += 1
    node.tokens.note_file([old, new], world.wall_ms())
    assert world.on(91 + 59 * MINUTE, node, old) == []
    monkeypatch.delattr(world.lookup, "entries")  # An unchanged table is not read again.
    assert world.on(91 + 61 * MINUTE, node, old) == ["token"]


def test_five_tokens_stay_named_while_others_are_counted(world):
    node = world.start()
    named = [world.token(f"{n}/; {'𝄞' * 60}", 90) for n in range(5)]
    earlier = world.token("earlier", 89)
    world.on(85, node, *named)
    kinds = [each.kind for each in node.own]
    world.on(86, node, earlier)
    assert [each.kind for each in node.own] == kinds
    assert trouble_warning("pi", node.own[0]).fix.endswith(
        "(1 more in use expire too, see dayfly token list)"
    )
    assert len(world.on(90, node, *named)) == 10
    assert len(world.table.get("health/A").value) < VALUE_BYTES_MAX * 0.75  # Other troubles need room too.
    del world.tokens[named[0].key]
    world.on(90, node, earlier)
    assert "'earlier'" in node.own[-1].text


def test_of_the_nodes_that_see_a_token_only_the_first_names_it(world):
    a, b, token = world.start("A"), world.start("B"), world.token("oncall", 90)
    assert [world.on(85, node, token) for node in (b, a)] == [["token?"], []]
    assert [world.on(86, node, token) for node in (a, world.start("B"))] == [[], ["token?"]]


def test_if_two_nodes_name_a_token_at_once_one_withdraws_before_anything_is_sent(world):
    a, b, token = world.start("A"), world.start("B"), world.token("oncall", 90)
    world.on(85, b, token)
    world.write([world.table.tombstone("health/B", 0)])  # A has not got that entry yet.
    world.on(85, a, token)
    assert [world.on(85 + MINUTE / 12, node) for node in (b, a)] == [[], ["token?"]]


def test_a_store_warns_after_ten_minutes_above_90_percent_and_until_it_is_below_85(world, monkeypatch):
    def start():
        health = world.start()
        health.checks.append(StoreCheck(health, store, world.now, lambda: 0, lacks_redis_ttl=True))
        return health

    def at(minutes, records):
        monkeypatch.setattr(store, "statistics", lambda: SimpleNamespace(**limits, records=records))
        return world.on(minutes * MINUTE, node)

    store = open_store(86_400_000, StoreLimits(100, 10**6))
    limits = {"records_max": 100, "bytes": 0, "bytes_max": 10**6, "is_capped": False}
    node = start()
    quiet = [(0, 80), (60, 80), (61, 95), (70, 89), (71, 95), (80, 95)]
    assert not any(at(*each) for each in quiet)
    assert at(81, 95) == ["store?"]
    assert "(--records-max 100)" in node.own[0].text
    assert "--redis-ttl 5m" in trouble_warning("pi", node.own[0]).fix
    assert node.own[0].text.startswith("will refuse posts if its store grows further: ")
    assert at(91, 96) == at(92, 97) == ["store?"]  # 1 % in ten minutes leaves 40 minutes.
    assert node.own[0].text.startswith("will refuse posts at about 2027-01-15 10:11 UTC if its store keeps")
    assert at(101, 96) == ["store?"]
    assert "UTC" not in node.own[0].text
    node = start()
    assert [at(102, 86), at(103, 100), at(104, 85), at(105, 84)] == [
        ["store?"],
        ["store", "store?"],
        ["store?"],
        [],
    ]
    assert at(110, 100) == at(130, 100) == ["store"]
    assert at(131, 50) == at(132, 90) == []
    assert at(142, 95) == ["store?"]
    assert "at about 2027-01-15 10:32 UTC" in node.own[0].text  # The first text is the one that is sent.


def test_refused_files_are_one_trouble_that_outlasts_a_restart_with_the_same_limit(world, tmp_path):
    def start(files_max):
        health = world.start()
        health.checks.append(FilesCheck(health, room, files_max, 50_000, world.now))
        return health

    def refuse(minutes, size):
        room.note_failure(room.limit_for(size), size)
        return world.on(minutes * MINUTE, node)

    blob_store = BlobStore(tmp_path, 1000)
    blob_store.bytes = 900
    room = Room(blob_store, lambda: False)
    node = start(1000)
    assert refuse(0, 1001) == []
    assert refuse(1, 200) == world.on(30 * MINUTE, node) == refuse(30, 200) == ["files"]
    assert "--files-max 1000" in node.own[0].text
    node = start(1000)
    assert [world.on(minutes * MINUTE, node) for minutes in (31, 59, 61)] == [["files?"], ["files?"], []]
    refuse(62, 200)
    node = start(2000)
    assert world.on(63 * MINUTE, node) == []
    room.lacking = "disk"
    assert world.on(1, node) == ["files"]


def test_a_write_that_fails_on_a_disk_with_room_stays_a_trouble(world, tmp_path):
    node, room = world.start(), Room(BlobStore(tmp_path, 1000), lambda: False)
    node.checks.append(FilesCheck(node, room, 1000, 50_000, world.now))
    with pytest.raises(FileError) as raised, room.taking(10):
        raise OSError(errno.EIO, "Input/output error")
    assert world.on(0, node) == []
    raised.value.note_failure()
    assert [world.on(minutes * MINUTE, node) for minutes in (0, 29, 31)] == [["files"], ["files"], []]
