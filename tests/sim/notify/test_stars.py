"""What the phone hears of checks while the sites around a server are apart."""

import pytest

from cluster.engine.contacts import WAKING_S
from tests.sim.lasting.cluster import every
from tests.sim.notify.house import House
from tests.sim.star import house_walls

WITHIN_S = 20


class Chain(House):
    """A server, and four shops whose tills report to their own nodes. The last shop waits for the others."""

    def __init__(self):
        super().__init__((0,) * 5, walls=house_walls([1], [2], [3], [4]))
        self.server, *self.shops = self.first
        self.tills = {f"tills/{n}": shop for n, shop in enumerate(self.shops)}
        self.run(WAKING_S)
        for name, shop in self.tills.items():
            self.watch(shop, name, every(WITHIN_S))
        self.sell(5)

    def sell(self, seconds):
        for _ in range(seconds // 5):
            for name, shop in self.tills.items():
                self.report(shop, name)
            self.run(5)

    def senders_of(self, text):
        return [each.host for each in self.receiver.got["phone"] if text in each.message.text]

    def open_alerts(self):
        words, _ = self.last_words()
        return {name: word for name, (word, _) in words.items() if word != "up"}


@pytest.fixture
def chain(monkeypatch):
    """The server has just stopped cleanly."""
    monkeypatch.setattr("node.apps.alerts.notify.forwarder.POLL_S", 0.5)
    chain = Chain()
    chain.stop(chain.server, "leave")
    return chain


def test_only_three_sites_report_the_checks_of_the_others(chain):
    chain.sell(40)
    assert set(chain.senders_of("has not reported")) == set(chain.shops[:3])
    assert chain.shops[3].view().reason.code == "lost-relay"
    chain.start(chain.server.machine)
    chain.sell(40)
    assert chain.open_alerts() == {}


@pytest.mark.heavy
def test_a_check_that_is_really_late_is_sent_when_the_link_returns(chain):
    chain.receiver.unreachable = {shop.machine for shop in chain.shops[:3]}
    del chain.tills["tills/3"]
    chain.sell(40)
    assert chain.phone() == []
    chain.start(chain.server.machine)
    chain.sell(20)
    assert len(chain.senders_of("tills/3 has not reported")) == 1
    assert chain.open_alerts()["tills/3"] == "late"


@pytest.mark.heavy
def test_a_failure_does_not_wait_behind_the_lateness_of_its_check(chain):
    shop = chain.tills.pop("tills/3")
    chain.sell(30)
    chain.report(shop, "tills/3", failure="no paper")
    chain.run(5)
    assert chain.senders_of("no paper") == [shop]


@pytest.mark.heavy
def test_a_job_that_recovers_and_then_dies_is_reported_at_once(chain):
    """Otherwise the phone's last word would be the recovery, because the three sites have had their say."""
    shop = chain.tills.pop("tills/3")
    chain.sell(30)
    chain.report(shop, "tills/3")
    chain.sell(5)
    assert "tills/3" not in chain.open_alerts()
    chain.sell(30)
    assert chain.open_alerts().get("tills/3") == "late"
