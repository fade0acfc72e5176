"""What macOS needs of node/system.py, with its answers simulated."""

import resource
import socket
import sys
from unittest.mock import Mock

import pytest

from node import system

UNLIMITED = resource.RLIM_INFINITY


@pytest.mark.parametrize(
    ("soft", "hard", "wanted", "after"),
    [
        (256, UNLIMITED, 1280, 10_240),
        (256, UNLIMITED, 20_000, 20_000),
        (256, UNLIMITED, 100_000, 10_240),
        (256, 1000, 1280, 1000),
        (20_000, UNLIMITED, 1280, 20_000),
        (UNLIMITED, UNLIMITED, 1280, None),
    ],
)
def test_the_limit_of_open_files_rises_as_far_as_the_kernel_allows(monkeypatch, soft, hard, wanted, after):
    limits = [soft, hard]

    def set_limits(_, new):
        if not 0 <= new[0] <= 24_576:  # kern.maxfilesperproc
            raise ValueError("current limit exceeds maximum limit")
        limits[:] = new

    monkeypatch.setattr(resource, "getrlimit", lambda _: tuple(limits))
    monkeypatch.setattr(resource, "setrlimit", set_limits)
    system.raise_open_files_max(wanted)
    assert (system.open_files_max(), limits[1]) == (after, hard)


def test_a_mac_gets_the_timeout_for_vanished_clients_in_seconds(monkeypatch):
    monkeypatch.setattr(sys, "platform", "darwin")
    listener, accepted = Mock(**{"getsockopt.return_value": 30}), Mock()
    system.limit_unacknowledged(listener, 30.0)
    system.inherit_options(listener, accepted)
    for each in (listener, accepted):
        each.setsockopt.assert_called_once_with(socket.IPPROTO_TCP, 0x80, 30)
    with socket.socket() as real:  # Linux refuses the option
        system.limit_unacknowledged(real, 30.0)
        system.inherit_options(real, real)
