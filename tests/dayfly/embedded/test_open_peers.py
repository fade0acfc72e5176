"""The status of a private node warns of a node that opens the cluster, and stays fine."""

import pytest

from dayfly import Client, run_node
from tests.processes import wait_until

TOKEN = "a-token-of-some-length"
PRIVATE = {"private": True, "write_token": TOKEN}


@pytest.mark.heavy
@pytest.mark.parametrize(
    ("own", "other", "rights"),
    [
        (PRIVATE, {}, "post and read"),
        (PRIVATE, {"write_token": TOKEN}, "read"),
        (PRIVATE, PRIVATE, ""),
        ({}, {}, ""),
    ],
)
def test_an_open_peer_is_a_warning_while_it_runs(own, other, rights):
    with run_node(**own) as home, Client(home.url, token=TOKEN if own else "") as client:
        with run_node(name="script", join=home.peer, **other):
            wait_until(lambda: len(client.status().machines) == 2, "the status has the peer")
            status = client.status()
        expected = f"clients without a token can {rights} on script, which opens the whole cluster"
        assert [each.found for each in status.warnings] == ([expected] if rights else [])
        assert (status.ok, status.summary) == (True, "Nothing is watched yet")
        wait_until(lambda: not client.status().warnings, "the warning ends")
