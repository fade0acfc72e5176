"""The backoff and the limit on log lines that all layers share."""

import math

from cluster.pacing import LogLimit, backoff_s


def test_the_backoff_doubles_up_to_its_longest_however_many_failures():
    pauses = [backoff_s(failures, 0.5, 3) for failures in (1, 2, 3, 4, 10**6, math.inf)]
    assert pauses == [0.5, 1, 2, 3, 3, 3]


def test_each_key_is_logged_once_a_minute_and_all_keys_within_a_bound():
    limit = LogLimit(lines_max=2)
    tries = [(0, "a"), (1, "a"), (30, "b"), (59, "c"), (60, "a"), (61, "b"), (90, "c")]
    assert [each for each in tries if limit.allows(*each)] == [(0, "a"), (30, "b"), (60, "a"), (90, "c")]
