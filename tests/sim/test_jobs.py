"""The rule of video jobs in simulated clusters: one story for each promise, and then random faults."""

from random import Random

import pytest

from node.apps.media.job_index import POLLED_JOBS, UNTRIED_JOBS_MAX
from node.apps.media.jobs import COOLDOWN_S
from storage import StoreLimits
from tests.seeds import seeds
from tests.sim import checks
from tests.sim.plan import Options, draw
from tests.sim.studio import Studio, StudioChaos
from tests.sim.world import Machine, World


def started(count: int = 3) -> tuple[World, list[Studio]]:
    world = World(1)
    nodes = [Studio(world, Machine(f"10.0.0.{n + 1}:7946")) for n in range(count)]
    assert world.run_until(lambda: all(n.engine.ready for n in nodes) and not checks.unlinked(world), 60)
    return world, nodes


def studios(world: World) -> list[Studio]:
    return [host for host in checks.with_space(world) if isinstance(host, Studio)]


def until(world: World, state: str, seconds: float) -> float:
    """Wait until all nodes see all videos in this state. Return how long it took."""
    start_s = world.now_s

    def states() -> set[str]:
        return {status.state for node in studios(world) for status in node.statuses().values()}

    world.run(0.2)
    assert world.run_until(lambda: states() == {state}, seconds, every_s=0.5), states()
    return world.now_s - start_s


def busy(world: World) -> Studio:
    until(world, "encoding", 5)
    (node,) = (node for node in studios(world) if node.encoding)
    return node


@pytest.mark.heavy
def test_three_nodes_share_twenty_videos_and_encode_each_once() -> None:
    took_s: list[float] = []
    for count in (1, 3):
        world, nodes = started(count)
        for number in range(20):
            nodes[0].upload(f"video {number}")
        took_s.append(until(world, "ready", 200))
        assert world.totals["encoded"] == 20
    assert took_s[1] <= 0.4 * took_s[0]


@pytest.mark.heavy
@pytest.mark.parametrize("fault", ["kill", "power", "freeze"])
def test_another_node_finishes_within_a_minute_plus_the_work(fault: str) -> None:
    world, nodes = started()
    nodes[0].upload("video", 20)
    first = busy(world)
    first.pause() if fault == "freeze" else first.crash(power=fault == "kill")
    world.run(60 + 20)
    assert {node.statuses()["video"].winner[:2] for node in nodes if node is not first} == {"2-"}
    first.resume(timer_first=True)
    assert world.run_until(lambda: not violations(world), 90, every_s=1), violations(world)


@pytest.mark.heavy
def test_a_node_that_is_stopped_hands_over_at_once_and_uses_up_no_try() -> None:
    world, nodes = started(5)
    nodes[0].upload("video", 20)
    for _ in range(4):
        node = busy(world)
        node.scheduler.leave(node.now())
    until(world, "ready", 25)


@pytest.mark.heavy
def test_a_video_that_kills_its_encoder_is_dead_after_three_nodes_have_tried_and_can_be_retried() -> None:
    world, nodes = started()
    nodes[0].upload("poison", 1)
    assert until(world, "dead", 100) > 30 + 60
    assert len({claim.node for claim, _ in nodes[0].statuses()["poison"].tries}) == 3
    for node in nodes[:2]:
        node.scheduler.retry(node.job("poison"), node.now())
    until(world, "dead", 100)
    assert world.totals["encoded"] == 6


def test_a_video_that_crashes_its_node_is_not_passed_on_for_ever() -> None:
    """A try counts from its beginning, so a crash uses one up too."""
    world, nodes = started(4)
    nodes[0].upload("bomb", 1)
    until(world, "dead", 120)
    assert len(world.living()) == 1


def test_a_file_that_is_no_video_is_dead_at_once_and_causes_no_cooldown() -> None:
    world, (node,) = started(1)
    for size in range(1, 5):
        node.upload(f"text {size}", size, "text")
    until(world, "dead", 12)
    assert (world.totals["encoded"], node.scheduler.cooldown_until_s) == (4, 0)


@pytest.mark.heavy
def test_a_failing_node_cools_down_for_a_while() -> None:
    world, (failing, _) = started(2)
    failing.broken = True
    for number in range(10):
        failing.upload(f"video {number}")
    until(world, "ready", 100)
    assert world.totals["encoded"] == 10 + 3
    assert 0 < failing.scheduler.cooldown_until_s - world.now_s < COOLDOWN_S


def test_a_node_whose_store_becomes_full_gives_its_job_back() -> None:
    world = World(1)
    Studio(world, Machine("10.0.0.1:7946", limits=StoreLimits(2))).upload("video")
    world.run(20)
    Studio(world, Machine("10.0.0.2:7946"))
    until(world, "ready", 60)


def test_others_remove_the_output_of_a_node_that_became_too_full_to_end_its_try() -> None:
    """The store has room for the video, the claim and one file, and for no further tombstone."""
    world = World(1)
    full = Studio(world, Machine("10.0.0.1:7946", limits=StoreLimits(3)))
    full.upload("video")
    world.run(20)
    assert full.kept("/out/")
    Studio(world, Machine("10.0.0.2:7946"))
    until(world, "ready", 60)
    assert world.run_until(lambda: not violations(world), 60, every_s=1), violations(world)


def test_a_retracted_claim_does_not_undo_the_only_result_while_that_is_on_its_way(monkeypatch) -> None:
    """Both sides of a split can claim the same number, so the tombstone may be that of another attempt."""
    world, nodes = started(2)
    nodes[0].upload("video", 20)
    first = busy(world)
    (other,) = (node for node in nodes if node is not first)
    post = first.post
    monkeypatch.setattr(first, "post", lambda record: "/done/" in record.id or post(record))
    monkeypatch.setattr(first.scheduler, "poll", lambda *_: None)
    assert world.run_until(lambda: other.kept("/out/") and not first.scheduler.running, 30)
    files = other.kept("/out/")
    other.retract_own(*other.kept("/try/"))
    world.run(15)
    assert files <= other.kept("/out/")


def test_after_a_split_one_result_stays_and_nothing_of_the_other() -> None:
    world, nodes = started()
    nodes[0].upload("video", 20)
    world.sides = {busy(world).address: 1}
    until(world, "ready", 80)
    assert len({node.statuses()["video"].winner for node in nodes}) == 2
    world.sides = {}
    assert world.run_until(lambda: not violations(world), 120, every_s=1), violations(world)


def test_cancel_stops_the_encoder_on_another_node_and_retry_begins_again() -> None:
    world, nodes = started()
    nodes[0].upload("video", 20)
    first = busy(world)
    other = next(node for node in nodes if node is not first)
    other.scheduler.cancel(other.job("video"), other.now())
    until(world, "cancelled", 1)
    assert first.encoding is None
    other.scheduler.retry(other.job("video"), other.now())
    until(world, "ready", 25)


@pytest.mark.parametrize("after_s", [2, 5.5, 10], ids=["encoding", "storing", "ready"])
def test_nothing_stays_of_a_video_that_is_retracted(after_s: float) -> None:
    world, nodes = started()
    nodes[0].upload("video")
    world.run(after_s)
    nodes[1].retract("video")
    world.run(10)
    assert not any(node.kept() or node.encoding or node.job_index.jobs for node in nodes)


@pytest.mark.parametrize("work_s", [20, 100])
def test_all_records_and_the_encoder_end_with_the_video(work_s: int) -> None:
    world, nodes = started()
    nodes[0].upload("video", work_s, ttl_s=40)
    world.run(39.9)
    assert all(node.kept("/out/" if work_s < 40 else "/try/") for node in nodes)
    world.run(1.3)
    assert not any(node.kept() or node.encoding or node.job_index.jobs for node in nodes)


def test_three_odd_files_delay_a_good_video_only_for_a_minute() -> None:
    world, (node,) = started(1)
    for number in range(3):
        node.upload(f"odd {number}", 1, "poison")
    world.run(10)
    node.upload("video")
    world.run(75)
    assert node.statuses()["video"].state == "ready"


def test_a_node_that_is_short_of_room_goes_last_and_tries_only_once() -> None:
    world, (small, large) = started(2)
    small.small = True
    small.upload("first")
    until(world, "ready", 10)
    large.crash(power=True)
    small.upload("second")
    world.run(400)
    assert [len(small.statuses()[id].tries) for id in ("first", "second")] == [1, 1]


@pytest.mark.heavy
def test_a_flood_of_videos_without_bytes_is_bounded_and_delays_no_real_one() -> None:
    """A node remembers a limited number of untried jobs, and looks at only a few at a time."""
    world, (node,) = started(1)
    node.lost = node.lacks = {f"forged {number}" for number in range(UNTRIED_JOBS_MAX + 100)}
    for id in sorted(node.lost):
        node.upload(id)
    assert len(node.job_index.jobs) == UNTRIED_JOBS_MAX
    assert len(node.job_index.next_jobs()) <= 3 * POLLED_JOBS
    node.upload("video")
    world.run(10)
    assert node.scheduler.status(node.job("video")).state == "ready"
    node.retract("video")
    world.run(10)
    assert not node.kept()


@pytest.mark.heavy
def test_a_long_queue_of_videos_is_done_in_order_and_without_a_pause() -> None:
    world, (node,) = started(1)
    for number in range(80):
        node.upload(str(number), 1)
    world.run(80 * 2.1)
    began_ms = [node.job(str(number)).records["try/1"].time_stamp for number in range(80)]
    assert began_ms == sorted(began_ms)


def test_a_free_node_fetches_videos_and_one_without_a_source_blocks_nothing() -> None:
    world, (node,) = started(1)
    node.lacks, node.lost = {"lost", "video"}, {"lost"}
    node.upload("lost")
    node.upload("video")
    world.run(10)
    assert [node.statuses()[id].state for id in ("lost", "video")] == ["waiting", "ready"]


@pytest.mark.heavy
@pytest.mark.parametrize("part", ["/out/", "/done/"])
def test_a_video_is_encoded_again_if_its_files_died_with_their_node(part: str) -> None:
    world, nodes = started()
    nodes[0].upload("video")
    first = busy(world)
    assert world.run_until(lambda: all(node.kept(part) for node in nodes), 10)
    first.crash(power=True)
    for node in nodes:
        node.lost = first.kept("/out/")
    world.run(60)
    assert {node.statuses()["video"].winner[:2] for node in studios(world)} == {"2-"}
    assert not violations(world)


@pytest.mark.heavy
@pytest.mark.parametrize(("case", "attempt"), [("dead", "2-"), ("alive", "1-"), ("full store", "1-")])
def test_a_result_whose_file_has_no_record_is_replaced_only_if_that_cannot_come(
    case: str, attempt: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The result has reached the other node, but the record of its file has not."""
    world, nodes = started(2)
    nodes[0].upload("video", 20)
    first = busy(world)
    (other,) = (node for node in nodes if node is not first)
    post = first.post
    monkeypatch.setattr(first, "post", lambda record: "/out/" in record.id or post(record))
    monkeypatch.setattr(other, "may_lack_records", lambda: case == "full store")
    until(world, "ready", 30)
    if case != "alive":
        first.crash(power=True)
    world.run(150)
    assert other.statuses()["video"].winner[:2] == attempt


def test_a_video_is_encoded_again_if_a_file_of_its_result_was_retracted() -> None:
    world, nodes = started()
    nodes[0].upload("video")
    until(world, "ready", 10)
    nodes[1].retract_own(*nodes[1].kept("/out/"))
    world.run(60)
    assert {node.statuses()["video"].winner[:2] for node in nodes} == {"2-"}
    assert not violations(world)


@pytest.mark.heavy
def test_a_whole_result_replaces_an_earlier_one_that_lacks_a_file() -> None:
    world, nodes = started()
    nodes[0].upload("video", 20)
    first = busy(world)
    world.sides = {first.address: 1}
    until(world, "ready", 80)
    next(node for node in nodes if node is not first).retract_own(*first.kept("/out/"))
    world.sides = {}
    world.run(120)
    assert (world.totals["encoded"], violations(world)) == (2, [])


@pytest.mark.heavy
def test_a_short_lived_video_that_loses_its_id_stays_as_a_version_until_it_expires() -> None:
    world, nodes = started(2)
    world.sides = {nodes[0].address: 1}
    nodes[0].upload("video")
    world.run(1)
    nodes[1].upload("video", name="other", ttl_s=300)
    world.run(30)
    world.sides = {}
    world.run(120)
    assert [len(node.kept("/out/")) for node in nodes] == [2, 2]
    world.run(180)
    assert [len(node.kept("/out/")) for node in nodes] == [1, 1]


def test_a_slow_clock_does_not_undo_the_job_of_a_video_that_reuses_an_id() -> None:
    """The slow node still holds the expired video."""
    world, (node,) = started(1)
    Studio(world, Machine("10.0.0.2:7946", offset_ms=-40_000))
    world.run(10)
    node.upload("video", ttl_s=50)
    world.run(51)
    assert node.upload("video")
    world.run(120)
    assert (node.statuses()["video"].winner[:2], violations(world)) == ("1-", [])


def violations(world: World) -> list[str]:
    """Return what is still wrong. All jobs must have ended alike on all nodes, and left only their result."""
    found: list[str] = []
    outcomes: set[frozenset[tuple[str, str, str]]] = set()
    for node in studios(world):
        statuses, needed = node.statuses(), set[str]()
        outcomes.add(frozenset((id, s.state, s.winner) for id, s in statuses.items()))
        for id, (state, _, winner) in statuses.items():
            found += [f"{node}: {id} is {state}"] * (state in ("waiting", "encoding"))
            if winner:
                needed |= {node.job(id).id_of(name) for name in (f"done/{winner}", f"out/{winner}/v0.mp4")}
        # If the record of a video died with its node, nobody can know. Its job then stays until it expires.
        # A younger record under its id says nothing: it would lose if the video came back.
        unknown = [
            job.key
            for job in node.job_index.jobs.values()
            if (held := node.job_index.held(job.video_id)) is None
            or not (held.is_tombstone or held.key == job.video_key or job.loses_to(held))
        ]
        wrong = (node.kept("/out/") | node.kept("/done/")) ^ needed
        found += [f"{node}: {id} is left or missing" for id in wrong if id.split("/")[1] not in unknown]
        found += [f"{node} still encodes"] * (node.encoding is not None)
    return found + ["the nodes disagree"] * (len(outcomes) > 1)


def act_as_a_user(world: World, rng: Random) -> None:
    nodes = [node for node in studios(world) if not node.paused]
    if not nodes:
        return
    node, id = rng.choice(nodes), f"video {rng.randrange(8)}"
    if id not in node.statuses():
        name = rng.choice(["", "", "", "", "", "", "poison", "text"])
        node.upload(id, 4 if name else rng.randint(1, 25), name, rng.choice([None, None, None, 50]))
    elif rng.random() < 0.2:
        node.retract(id)
    else:
        rng.choice([node.scheduler.cancel, node.scheduler.retry, node.scheduler.retry])(
            node.job(id), node.now()
        )


@pytest.mark.heavy
@pytest.mark.parametrize("seed", seeds(15))
def test_every_job_ends_alike_on_all_nodes_whatever_goes_wrong(seed: int) -> None:
    plan = draw(seed, Options(nodes=3 + seed % 4))
    world = World(seed, plan.delay_s, multicast=plan.multicast)
    world.mesh = plan.mesh
    chaos = StudioChaos(plan, world)
    for machine in plan.machines:
        chaos.start(machine)
    world.run(5)
    world.loss, world.beacon_loss = plan.loss, plan.beacon_loss
    for _ in range(30):
        chaos.strike() if chaos.rng.random() < 0.55 else act_as_a_user(world, chaos.rng)
        world.run(chaos.rng.choice([0, 0.5, 2, 10]))
    chaos.end()
    assert world.run_until(lambda: not violations(world), COOLDOWN_S + 300, every_s=2), violations(world)
    checks.anytime(world)
