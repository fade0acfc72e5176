"""Test how two nodes compare their records and exchange the missing ones.

One peer must not be able to use up a node's time, memory or network.
"""

from collections.abc import Callable

import msgspec
import pytest

from cluster.broadcast.pull import FOUND_MAX, MISSING_MAX, SHARE_MAX
from cluster.protocol.codec import RECORD_OVERHEAD_BYTES, FrameReader, encode, encode_push, wire_record
from cluster.protocol.engine_io import MessageReceived, RecordsReceived
from cluster.protocol.messages import (
    IHAVE_DIGESTS_MAX,
    Fetch,
    IHave,
    Message,
    Page,
    Push,
    Reconcile,
    Reconciled,
    WireRecord,
)
from cluster.protocol.replica import Admitted
from cluster.sync.negentropy_wire import INFINITY, RangeWriter
from cluster.sync.reconciliation import ANNOUNCED_MAX, SYNC_FRAME_BYTES_MAX
from cluster.sync.session import FRUITLESS_S_MAX, LARGE_S, RECORD_S, Phase, Session
from storage import StoreLimits
from tests.cluster.engine.meshes import make
from tests.fakes.mesh import HOUR_MS, Mesh, MeshLink, MeshNode
from validator import Record, key_bound, sign

INTERVAL_S = 20.0


def fill(node: MeshNode, count: int, name: str = "r") -> None:
    """Store records from the last hour, without announcing them to other nodes."""
    now_ms = node.now().wall_ms
    step_ms = HOUR_MS // count
    made = [
        Record.of(f"{name}{n}", f"{n}", sign(f"{n}"), now_ms - HOUR_MS + n * step_ms) for n in range(count)
    ]
    node.store.add_many(made, now_ms)


def announced(mesh: Mesh, sender: MeshNode) -> list[int]:
    """Return a list that grows: how many records each later IHAVE message of `sender` announces."""
    counts: list[int] = []

    def note(node: MeshNode, peer: bytes, frame: bytes) -> bool:
        if node is sender:
            counts.extend(len(m.digests) // 32 for m in FrameReader().feed(frame) if isinstance(m, IHave))
        return False

    mesh.lose = note
    return counts


def small_and_full(records: int) -> tuple[Mesh, MeshLink, MeshNode, MeshNode]:
    """Return a node with this many records, linked with a node that can store only 50."""
    mesh = Mesh(multicast=False)
    large = mesh.add(1)
    fill(large, records)
    small = mesh.add(2, join=(large.address,), limits=StoreLimits(records_max=50))
    mesh.run_until(mesh.linked, 5)
    return mesh, large, small


@pytest.mark.heavy
def test_a_full_node_that_does_not_say_so_is_offered_few_records_at_a_time(monkeypatch) -> None:
    """A full node cannot keep the records. If it were offered all 20,000 every 20 s, both nodes and the
    network would be busy for nothing.
    """
    monkeypatch.setattr("cluster.broadcast.full_stores.FullStores.dropped", lambda self, now: [])
    mesh, large, _ = small_and_full(20_000)
    counts = announced(mesh, large)
    mesh.run(3 * INTERVAL_S)

    assert 0 < max(counts) <= IHAVE_DIGESTS_MAX
    assert 0 < sum(counts) <= 3 * ANNOUNCED_MAX


@pytest.mark.heavy
def test_records_that_only_a_full_store_holds_reach_its_peer_within_an_interval() -> None:
    """The large node asks for every record that it lacks. So it gets them, although it announces few records
    itself.
    """
    mesh = Mesh(multicast=False)
    large = mesh.add(1)
    fill(large, 20_000)
    small = mesh.add(2, join=(large.address,), limits=StoreLimits(records_max=50))
    fill(small, 50, "own")
    mesh.lose = lambda sender, peer, frame: sender is small and tells(frame)
    mesh.run(5)
    assert (len(large), len(small)) == (20_000, 50)
    mesh.lose = lambda sender, peer, frame: False

    assert mesh.run_until(lambda: len(large) == 20_050, INTERVAL_S + 2) > 0


def tells(frame: bytes) -> bool:
    """Return whether a frame contains or announces records."""
    return any(isinstance(m, Push | IHave) for m in FrameReader().feed(frame))


@pytest.mark.parametrize(
    ("age_h", "began_empty", "others", "request_type"),
    [
        (1, False, {"known": [b"2"]}, Fetch),
        (1, False, {"known": [b"2", b"3"]}, Reconcile),
        (1, False, {"ignored": [b"2", b"3"]}, Reconcile),
        # These records may have expired on their way, and an empty node needs all that follows them.
        (25, False, {"ignored": [b"2", b"3"]}, Fetch),
        (1, True, {"ignored": [b"2", b"3"]}, Fetch),
    ],
)
def test_a_copy_gives_way_to_a_comparison_after_a_mostly_useless_page(
    age_h, began_empty, others, request_type
):
    """The page brings one new record, and `others`."""
    mesh = make(2)
    node, peer = mesh.nodes
    now = node.now()
    after_ms = now.wall_ms - age_h * HOUR_MS
    session = Session(peer.node_id, 0, now.wall_ms, now.s, joining=False, peer_records=9)
    session.phase, session.after, session.began_empty = Phase.COPYING, key_bound(after_ms), began_empty
    reconciliation = node.engine._reconciliation
    reconciliation._sessions[peer.node_id] = session
    admitted = Admitted(stored=[b"1"], **others)
    page = RecordsReceived(peer.node_id, admitted, of_page=True, last=key_bound(after_ms + 1), more=True)
    (request,) = reconciliation.received(page, now)
    assert type(request.message) is request_type


def test_a_page_that_repeats_its_place_ends_the_link() -> None:
    """The peer says that more pages follow, but always sends the same place again. If the node went on
    asking, it could never compare its records with another peer.
    """
    mesh, node, liar = with_a_liar(lambda message: Page([], message.after, True))
    mesh.run_until(lambda: liar.node_id not in node.engine.membership.peers, 3)

    mesh.run_until(lambda: node.engine.ready, FRUITLESS_S_MAX + 5)
    assert list(node.unfinished) == [liar.address]


@pytest.mark.parametrize("records", [0, 1])
def test_a_node_stops_reading_pages_without_new_records(records: int) -> None:
    """Each page leads a little further, but is empty or has only known records. After a while the node stops
    and turns to other peers.
    """
    known: list[WireRecord] = []

    def answer(message: Fetch) -> Page:
        after = int.from_bytes(message.after or bytes(8), "big")
        return Page(known, (after + 1).to_bytes(len(message.after) or 8, "big"), True)

    mesh, node, liar = with_a_liar(answer)
    known += [wire_record(r) for r in node.listing()[:records]]
    begin_s = mesh.now_s
    mesh.run_until(lambda: node.engine.session_peer != liar.node_id, FRUITLESS_S_MAX + 1)

    assert mesh.now_s - begin_s > FRUITLESS_S_MAX - 5
    assert liar.node_id in node.engine.membership.peers
    mesh.run_until(lambda: node.engine.ready, 5)


def test_records_that_cannot_be_stored_are_not_copied_for_ever() -> None:
    """The peer's records look like a gap, but each loses its conflict with an older one."""
    mesh = Mesh(multicast=False)
    holder = mesh.add(1)
    node = mesh.add(2, join=(holder.address,))
    fill(node, 300)
    now_ms = holder.now().wall_ms
    holder.store.add_many([Record.of(f"r{n}", "later", sign("later"), now_ms) for n in range(300)], now_ms)
    # The holder never learns of the winners.
    mesh.lose = lambda sender, peer, frame: (
        sender is node and any(isinstance(m, Push | Page) for m in FrameReader().feed(frame))
    )

    mesh.run_until(lambda: node.engine.ready, 5)
    assert not node.engine.gaps


def test_a_session_that_never_agrees_ends() -> None:
    """The peer answers every time that everything differs. After a while the node stops."""
    mesh, node, liar = with_a_liar(lambda message: Page([], message.after, False))
    mesh.run_until(lambda: node.engine.session_peer != liar.node_id, FRUITLESS_S_MAX + 1)

    assert mesh.now_s > FRUITLESS_S_MAX
    mesh.run_until(lambda: node.engine.ready, 5)


def test_a_node_on_a_slow_link_is_not_ready_while_pages_bring_only_known_records() -> None:
    """The node already has the oldest records. After a while it stops reading them again, asks where the
    missing ones begin, and goes on from there.
    """
    page_s = 4.0
    known, missing = int(FRUITLESS_S_MAX / page_s + 1) * 50, 1_000
    mesh = Mesh(multicast=False)
    holder = mesh.add(1)
    fill(holder, known + missing)
    mesh.page_bytes = sum(r.size_bytes + RECORD_OVERHEAD_BYTES for r in holder.listing()[:50])
    node = mesh.add(2, join=(holder.address,))
    node.store.add_many(holder.listing()[:known], node.now().wall_ms)
    take = holder.take

    def slow(peer: bytes, connection: MeshLink, message: Message) -> None:
        late_s = page_s if isinstance(message, Fetch) else 0.0
        mesh.at(mesh.now_s + late_s, lambda: take(peer, connection, message))

    holder.take = slow  # only its pages are slow
    mesh.run_until(lambda: node.engine.ready, 3 * FRUITLESS_S_MAX)

    assert len(node) == len(holder)
    assert node.engine.totals()["asked_total"] < missing / 2


def test_a_few_new_records_do_not_keep_a_session_open() -> None:
    """The peer sends a new record now and then, but far fewer than even a slow connection could carry. This
    extends the session only a little.
    """
    mesh, node, liar = with_a_liar(lambda message: Page([], message.after, False))
    begin_s = mesh.now_s

    def bring(number: int) -> None:
        record = Record.of(f"{number}", "raw", sign("raw"), liar.now().wall_ms)
        mesh.transmit(liar, node.node_id, encode_push([record]))
        mesh.at(mesh.now_s + FRUITLESS_S_MAX - 10, lambda: bring(number + 1))

    bring(1)
    mesh.run_until(lambda: node.engine.session_peer != liar.node_id, 2 * FRUITLESS_S_MAX)

    assert len(node) == 3
    assert FRUITLESS_S_MAX < mesh.now_s - begin_s <= FRUITLESS_S_MAX + 2 * RECORD_S + 1
    mesh.run_until(lambda: node.engine.ready, 5)


@pytest.mark.parametrize(
    ("record_s", "large", "goes_on"),
    [(RECORD_S, 0, True), (RECORD_S + 0.2, 0, False), (LARGE_S, 1, True), (LARGE_S + 3, 1, False)],
)
def test_a_session_goes_on_while_a_slow_link_brings_records(
    record_s: float, large: int, goes_on: bool
) -> None:
    """A node never gives up copying a million records only because the connection is slow. Below a certain
    rate it does.
    """
    session = Session(b"peer", 0, 1, 0.0, joining=True, peer_records=1_000_000)
    now_s = 0.0
    while not session.fruitless(now_s) and now_s < 3_600:
        now_s += record_s
        if not session.fruitless(now_s):
            session.brought(1, large, now_s)

    assert (now_s >= 3_600) is goes_on


def test_a_session_cannot_save_up_time_for_later() -> None:
    """A session that brought a million records at once and then nothing ends as early as one that brought
    none.
    """
    session = Session(b"peer", 0, 1, 0.0, joining=True, peer_records=1_000_000)
    session.brought(1_000_000, 0, 10.0)

    assert not session.fruitless(10 + FRUITLESS_S_MAX - 0.001)
    assert session.fruitless(10 + FRUITLESS_S_MAX)


def with_a_liar(page: Callable[[Fetch], Page]) -> tuple[Mesh, MeshLink, MeshNode, MeshNode]:
    """Return a node that was empty, and so copies records from a dishonest peer.

    The peer claims to have 1,000 records. It answers each request after one second, with what `page` returns.
    """
    mesh = Mesh(multicast=False)
    node = mesh.add(1)
    liar = mesh.add(2, join=(node.address,))
    hello, take = liar.hello, liar.take
    out = RangeWriter()
    out.fingerprint(INFINITY, b"?" * 16)

    def answer(peer: bytes, connection: MeshLink, message: Message) -> None:
        if isinstance(message, Fetch):
            said: Message = page(message)
        elif isinstance(message, Reconcile):
            said = Reconciled(message.lower_ms, message.upper_ms, out.message())
        else:
            take(peer, connection, message)
            return
        mesh.at(mesh.now_s + 1, lambda: mesh.transmit(liar, peer, encode(said)))

    # a false claim
    liar.hello = lambda: msgspec.structs.replace(hello(), records=1000)
    liar.take = answer
    mesh.run_until(lambda: node.engine.session_peer == liar.node_id, 5)
    node.post("hello", "known")
    return mesh, node, liar


def announce_nothing(node: MeshNode, peer: MeshNode, frames: int) -> None:
    """Let a peer announce records that do not exist."""
    for _ in range(frames):
        digests = node.mesh.rng.randbytes(32 * IHAVE_DIGESTS_MAX)
        node.feed(MessageReceived(peer.node_id, IHave(b"", digests)))


@pytest.mark.heavy
def test_false_announcements_do_not_block_missing_records() -> None:
    """Six dishonest peers have filled the list of announced records. There is still space for a record that
    the node found missing by itself.
    """
    mesh = Mesh()
    node, honest, *liars = [mesh.add(number) for number in range(1, 9)]
    mesh.run_until(mesh.linked, 10)
    mesh.lose = lambda sender, peer, frame: tells(frame)
    record = honest.post("hello", "lost")
    mesh.run(1)
    mesh.lose = lambda sender, peer, frame: sender is not honest and tells(frame)
    for liar in liars:
        announce_nothing(node, liar, SHARE_MAX // IHAVE_DIGESTS_MAX)
    assert node.engine.totals()["missing"] == MISSING_MAX - FOUND_MAX

    assert mesh.run_until(lambda: node.has(record.digest), 10) < 8


def test_a_node_is_ready_despite_false_announcements() -> None:
    """A node is ready when it has the records that it found missing. It does not wait for records that were
    only announced.
    """
    mesh = Mesh()
    node, liar = mesh.add(1), mesh.add(2)
    mesh.run_until(mesh.linked, 5)
    announce_nothing(node, liar, 1)

    mesh.run_until(lambda: node.engine.ready, 3)


def ranges(length: int) -> bytes:
    """Return a message of `length` bytes with as many ranges as possible."""
    lists = (length - 1) % 3  # these take four bytes each, a skipped range three
    return b"\x61" + b"\x02\x00\x02\x00" * lists + b"\x02\x00\x00" * ((length - 1 - 4 * lists) // 3)


@pytest.mark.parametrize("more", [0, 1])
@pytest.mark.parametrize("kind", [Reconcile, Reconciled])
def test_a_sync_message_that_is_too_long_ends_the_link(kind: type[Reconcile | Reconciled], more: int) -> None:
    """This is true for requests and answers. To work through a whole frame of 1 MiB would block the node for
    a tenth of a second.
    """
    mesh = Mesh()
    node, peer = mesh.add(1), mesh.add(2)
    mesh.run_until(mesh.linked, 5)
    windows: list[tuple[int, int]] = []

    def note(sender: MeshNode, to: bytes, frame: bytes) -> bool:
        asked = [m for m in FrameReader().feed(frame) if isinstance(m, Reconcile)]
        windows.extend((m.lower_ms, m.upper_ms) for m in asked)
        return bool(asked)

    mesh.lose = note
    node.compare()
    assert node.engine.session_peer == peer.node_id
    node.feed(MessageReceived(peer.node_id, kind(*windows[0], ranges(SYNC_FRAME_BYTES_MAX + more))))

    assert (peer.node_id in node.engine.membership.peers) == (not more)
    assert (node.engine.session_peer == peer.node_id) == (not more)


def test_one_round_fetches_what_only_full_peers_hold() -> None:
    """Full nodes always differ, and seldom ask. So a round must reach all of them, not one by chance."""
    mesh = Mesh()
    roomy, full = mesh.add(9), [mesh.add(n, limits=StoreLimits(records_max=1)) for n in range(1, 6)]
    mesh.run_until(mesh.linked, 5)
    for node in full:
        node.admission.submit(node.address, "never pushed", None, node.now().wall_ms)
    roomy.post("refused by all", "a")
    roomy.post("refused by all", "b")

    mesh.run_until(lambda: len(roomy) == 7, 21)
