"""Retracted names on real nodes: across a cut, with signatures, and after a wrong clock."""

import time
from functools import partial
from urllib.parse import quote

import pytest

from dayfly.client.signing import KeyFileSigner
from node.names.new_id import new_value_id
from node.settings.signing_keys import new_keys
from tests.partitions import cuttable_cluster
from tests.processes import cluster, wait_until
from tests.system.offset_clock import offset_time_ns
from validator.floors import NAME, floor_id

pytestmark = pytest.mark.heavy

HOUR_S = 3_600


def set_offset(file, ahead_s):
    file.with_name("next").write_text(str(ahead_s))
    file.with_name("next").replace(file)


def has_value(node, name):
    return node.ask("GET", f"/v1/series/{name}").status == 200


def test_a_name_and_a_file_stay_retracted_if_older_versions_lay_across_a_cut():
    with cuttable_cluster(2) as net:
        a, b = net.nodes
        assert a.ask("PUT", "/v1/files/w/f.txt?wait=2", "first").status == 201
        net.cut(b)
        value = b.ask("PUT", "/v1/series/w/k", "unseen").json()
        version = b.ask("PUT", "/v1/files/w/f.txt?version=1", "second").json()
        wait_until(lambda: time.time() * 1000 > version["time_stamp"] + 1, "the clock has moved on")
        assert [a.ask("DELETE", path).status for path in ("/v1/series/w/k", "/v1/files/w/f.txt")] == [
            200,
            200,
        ]
        b.ask("PUT", "/v1/series/w/other", "stays")
        net.heal()
        for node in net.nodes:
            for id in (value["id"], version["id"]):
                erased = partial(node.ask, "GET", f"/v1/records/{quote(id)}")
                wait_until(lambda erased=erased: erased().status == 410, f"{id} is erased")
            wait_until(partial(has_value, node, "w/other"), "the other name has arrived")
            assert [record["raw"] for record in node.listing()] == ["stays"]
            assert node.ask("GET", "/v1/files/w/f.txt").status == 410


def test_a_signed_floor_hides_values_up_to_its_signed_time(tmp_path):
    key, publishers = tmp_path / "key", tmp_path / "publishers"
    for file, each in zip((key, publishers), new_keys("news"), strict=True):
        file.touch(0o600)
        file.write_text(each.line)
    sign = KeyFileSigner(key).sign
    options = "--validator", "ed25519", "--validator-key-file", str(publishers)
    with cluster(*options, "--data-dir", str(tmp_path / "data")) as c:
        (node,) = c.start(1)

        def put(id, series):
            signature = sign(id, "text", {"series": series})
            return node.ask(
                "PUT",
                "/v1/series/news/a",
                "text",
                dayfly_id=id,
                dayfly_series=series,
                dayfly_signature=signature,
            )

        hidden = new_value_id("news/a", 1)
        id = floor_id(NAME, "news/a", put(*hidden).json()["time_stamp"])
        assert "DELETE /v1/records/" in node.ask("DELETE", "/v1/series/news/a").json()["detail"]
        send_floor = partial(node.ask, "DELETE", f"/v1/records/{quote(id)}")
        assert (send_floor().status, send_floor(dayfly_signature=sign(id, "", {})).status) == (400, 200)
        node.kill()
        node.start().wait_ready()
        assert (node.listing(), node.get("/v1/series")["series"]) == ([], [])
        assert put(*hidden).json()["code"] == "retracted"
        later = put(*new_value_id("news/a", 2)).json()
        replayed = send_floor(dayfly_signature=sign(id, "", {})).json()
        assert replayed["current"] == {"name": "news/a", "id": later["id"]}


@pytest.mark.parametrize("restarts", [False, True])
def test_the_floor_of_a_clock_that_was_ahead_erases_no_later_value(tmp_path, restarts):
    offset = tmp_path / "offset"
    set_clock = partial(set_offset, offset)
    set_clock(HOUR_S)
    with cluster() as c:
        c.constants["time.time_ns"] = partial(offset_time_ns, offset)
        node = c.add("--data-dir", str(tmp_path / "data")).wait_ready()
        assert node.ask("DELETE", "/v1/series/w/k").status == 200
        if restarts:
            node.kill()
        set_clock(0)
        if restarts:
            node.start().wait_ready()
        node.wait_logged("deleted a floor")
        value = node.ask("PUT", "/v1/series/w/k", "later").json()
        assert value["time_stamp"] < (time.time() + 60) * 1000
        # When the floor's time comes, neither the journal nor a peer has it.
        node.kill()
        set_clock(HOUR_S + 120)
        node.start()
        c.add()
        c.wait_linked()
        wait_until(lambda: all(has_value(each, "w/k") for each in c.nodes), "both nodes have the value")


def test_a_name_stays_retracted_if_the_only_node_with_its_floor_boots_behind(tmp_path):
    offset = tmp_path / "offset"
    set_clock = partial(set_offset, offset)
    set_clock(0)
    with cluster() as c:
        b = c.add("--data-dir", str(tmp_path / "b")).wait_ready()
        assert b.ask("PUT", "/v1/series/road/a7", "closed").status == 201
        assert b.ask("PUT", "/v1/series/road/a8", "open").status == 201
        b.kill()
        c.constants = {"time.time_ns": partial(offset_time_ns, offset)}
        a = c.add("--data-dir", str(tmp_path / "a")).wait_ready()
        assert a.ask("DELETE", "/v1/series/road/a7").status == 200
        a.kill()
        set_clock(-40 * 60)
        a.start().wait_logged("deleted a floor")
        set_clock(0)
        b.start()
        c.wait_linked()
        wait_until(partial(has_value, a, "road/a8"), "the values have arrived")
        for node in c.nodes:
            wait_until(lambda node=node: [r["raw"] for r in node.listing()] == ["open"], "one value is left")
            assert node.ask("GET", "/v1/series/road/a7").status == 404


def test_a_floor_that_returns_is_saved_again_and_erases_no_value_set_since_the_boot(tmp_path):
    set_clock = partial(set_offset, tmp_path / "offset")
    set_clock(0)
    with cluster() as c:
        c.constants["time.time_ns"] = partial(offset_time_ns, tmp_path / "offset")
        node = c.add("--data-dir", str(tmp_path / "data")).wait_ready()
        assert [node.ask("DELETE", f"/v1/series/w/{name}").status for name in ("gone", "online")] == [
            200,
            200,
        ]
        node.kill()
        set_clock(-40 * 60)
        node.start().wait_ready()
        assert node.ask("PUT", "/v1/series/w/online", "yes").status == 201
        set_clock(0)
        node.wait_logged("restored the floors")
        assert node.ask("PUT", "/v1/series/w/other", "follows the floor into the journal").status == 201
        node.kill()
        node.start().wait_ready()
        assert node.get("/v1/series/w/online")["raw"] == "yes"
        floors = [
            node.ask("GET", f"/v1/records/{quote(floor_id(NAME, name))}") for name in ("w/gone", "w/online")
        ]
        assert [floor.status for floor in floors] == [410, 404]
