"""Stars above `mesh_max`, which is set low here, and what their sites dial."""

import pytest

from cluster.membership import candidates
from cluster.membership.candidates import RELAYED_BACKOFF_S_MAX
from cluster.protocol.engine_io import DialFailed
from tests.sim.star import Star, walls_between

MESH = (8, 6)


@pytest.mark.heavy
@pytest.mark.parametrize(("sites", "servers", "nodes_each"), [(9, 1, 1), (8, 2, 1), (4, 2, 2)])
def test_a_star_keeps_its_links_also_after_a_restart_of_its_server(sites, servers, nodes_each):
    star = Star(sites, servers, nodes_each, MESH)
    for _ in range(2):
        star.world.run(10)
        ended = star.ended
        star.world.run(5)
        assert star.receipt(star.sites[0]) == (10, 10)
        assert star.ended == ended
        assert not any(host.engine.members for host in star.world.living())
        star.restart_server()


@pytest.mark.heavy
def test_a_star_whose_sites_come_to_reach_each_other_takes_partial_views():
    star = Star(9, mesh=MESH)
    star.world.run(5)
    star.world.walls.clear()
    assert star.world.run_until(lambda: all(h.engine.hyparview.partial for h in star.world.living()), 30, 1)


@pytest.mark.heavy
def test_sites_with_too_many_links_for_a_star_know_it_until_they_reach_each_other():
    def walled():
        return [host for host in star.world.living() if host.engine.hyparview.is_walled_in]

    star = Star(5, servers=4, nodes_each=3, mesh=(16, 12))
    star.world.run(60)
    assert len(walled()) > len(star.sites) / 2
    assert not set(walled()) & set(star.servers)
    star.world.walls.clear()
    assert star.world.run_until(lambda: not walled(), 120, 1)


@pytest.mark.heavy
def test_nodes_that_lose_half_of_the_others_are_not_walled_in():
    star = Star(24, mesh=MESH)
    star.world.walls.clear()
    star.world.run(30)
    assert all(host.engine.hyparview.partial for host in star.world.living())
    for site in star.sites[::2]:
        site.crash(power=True)
    living = star.world.living
    assert not star.world.run_until(lambda: any(h.engine.hyparview.is_walled_in for h in living()), 60, 1)


def test_the_linked_sites_go_on_when_the_server_takes_no_more(monkeypatch):
    monkeypatch.setattr("cluster.membership.peers.LINKS_MAX", 9)
    star = Star(10, mesh=MESH)
    star.world.run(10)
    assert sum(site.engine.isolated for site in star.sites) == 1
    assert star.receipt(star.servers[0]) == (10, 10)


def settled(sites, servers=1):
    """Return a star whose first site will not dial the others for minutes."""
    star = Star(sites, servers)
    star.world.run(30)
    known = star.sites[0].engine.membership.candidates
    for other in star.sites[1:]:
        while known.failed_dials(other.address) < 12:
            star.sites[0].feed(DialFailed(other.address, "no answer"))
    star.world.run(5)
    return star, star.sites[0]


def test_a_site_does_not_dial_another_because_that_goes_or_comes():
    star, site = settled(2)
    dials = site.dials
    star.sites[1].crash(power=True)
    star.world.run(60)
    star.start(star.sites[1].address)
    star.world.run(60)
    assert site.dials == dials


def test_a_site_dials_each_other_once_when_its_last_link_ends():
    star, site = settled(3)
    failed_dials = site.engine.membership.candidates.failed_dials
    before = [failed_dials(other.address) for other in star.sites[1:]]
    star.restart_server()
    star.world.run(60)
    assert [failed_dials(other.address) - 1 for other in star.sites[1:]] == before


def test_a_site_of_two_nodes_tries_a_hidden_server_when_the_first_dies():
    star = Star(1, servers=2, nodes_each=2)
    first, second = star.servers
    star.world.walls = walls_between([[second.address], [site.address for site in star.sites]])
    star.world.run(30)
    for site in star.sites:
        while site.engine.membership.candidates.failed_dials(second.address) < 12:
            site.feed(DialFailed(second.address, "no answer"))
        second.engine.membership.candidates.mark_own(site.address, second.now())  # It never dials.
    star.world.run(5)
    star.world.walls.clear()
    first.crash(power=True)
    assert star.world.run_until(lambda: all(second.node_id in site.links for site in star.sites), 25, 1)


@pytest.mark.heavy
def test_sites_that_can_reach_each_other_again_link():
    star, site = settled(2)
    star.world.walls.clear()
    star.sites[1].engine.membership.candidates.mark_own(site.address, site.now())  # It never dials.
    assert star.world.run_until(lambda: len(site.links) == 2, RELAYED_BACKOFF_S_MAX, 1)


def test_more_hidden_addresses_get_longer_pauses(monkeypatch):
    monkeypatch.setattr(candidates, "HIDDEN_AT_FULL_RATE", 1)
    monkeypatch.setattr(candidates, "RELAYED_BACKOFF_S_MAX", 30.0)
    star, site = settled(5)
    dials = site.dials
    star.world.run(50)
    assert site.dials == dials
