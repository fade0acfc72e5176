"""Two boards boot with the same old time, and agree on a post that the right time ends."""

import pytest

from cluster.engine.unsent import UnsentNote
from node.replication.unsent_posts import UnsentPosts
from tests.sim.clocks.cluster import HOUR_S, ClockCluster

OFF_S = 62 * HOUR_S


class Boards(ClockCluster):
    """The third machine is a laptop, which is away when the boards start."""

    def __init__(self):
        super().__init__(3, laptops=(2,))
        *self.boards, self.laptop = self.machines
        self.stop(self.world.host_at(self.laptop.address), "leave")
        self.board = board = self.restart(self.boards)[0]
        self.unsent = board.engine.unsent
        hooks = UnsentPosts(self.unsent, board.engine.machines, board.store, UnsentNote())
        board.admission.add_hooks(hooks, "core")
        self.run(5)
        self.record = self.post(board)
        self.run(15)
        assert not self.unsent.first_ms

    def bring_laptop(self, ahead_s):
        self.set_clocks(ahead_s, [self.laptop])
        self.start(self.laptop)
        self.run(5)

    def lost_after_step(self, by_s=OFF_S):
        """Set the other board's clock first, so that it relays between the two times for a moment."""
        for machine in reversed(self.boards):
            self.set_clocks(by_s, [machine])
            self.world.host_at(machine.address).watch.check()
            self.run(1)
        self.run(10)
        return self.unsent.lost_ms


def test_a_step_soon_after_the_start_is_told():
    boards = Boards()
    assert boards.lost_after_step() == boards.record.time_stamp


def test_a_late_step_is_told_only_after_a_refused_link(monkeypatch):
    monkeypatch.setattr("cluster.membership.clock_disputes.FIRST_SETTING_S", 10)
    resumed = Boards()
    resumed.set_clocks(OFF_S)
    resumed.run(10)
    assert not resumed.unsent.lost_ms
    boards = Boards()
    boards.bring_laptop(OFF_S)
    assert boards.lost_after_step() == boards.record.time_stamp


def test_a_late_pause_is_not_told_if_only_peers_that_had_accepted_the_clock_refuse_it(monkeypatch):
    monkeypatch.setattr("cluster.membership.clock_disputes.FIRST_SETTING_S", 10)
    resumed = Boards()
    resumed.set_clocks(OFF_S, resumed.boards[1:])
    resumed.run(15)
    assert resumed.board.clock_disputes.disputing_members(resumed.board.now())
    resumed.set_clocks(OFF_S, resumed.boards[:1])
    resumed.run(10)
    assert not resumed.unsent.lost_ms


@pytest.mark.parametrize("unexplained_s", [0, 300])
def test_a_suspend_is_no_step(unexplained_s):
    boards = Boards()
    boards.board.slept_s = OFF_S - unexplained_s
    boards.set_clocks(OFF_S)
    boards.run(10)
    assert not boards.unsent.lost_ms


def test_nothing_is_told_if_the_post_lives_on():
    assert not Boards().lost_after_step(3 * HOUR_S)


def test_nothing_is_told_if_all_members_had_the_post():
    boards = Boards()
    boards.bring_laptop(0)
    assert not boards.lost_after_step()
