"""No text in an id or an attribute has a meaning for NATS."""

import re
from urllib.parse import unquote

import pytest
from hypothesis import given
from hypothesis import strategies as st
from paho.mqtt.client import topic_matches_sub

from dayfly.bridges.nats_names import covers, header_value, narrowed, subject_of, subjects_for, topic_in
from dayfly.bridges.rules import Filters

TEXTS = st.lists(st.sampled_from([*"a/.*>% \r\n\t\xa0$_ü", "%2E", "Nats-"]), min_size=1).map("".join)
LEVELS = ["a", "", "a.b", "*", ">", ".*"]


@pytest.mark.heavy
@given(TEXTS)
def test_each_topic_has_a_literal_subject_of_its_own(topic):
    subject = subject_of(topic)
    assert re.fullmatch(r"(?![$_])[^\s.*>]+(\.[^\s.*>]+)*", subject)
    assert subject.count(".") == topic.count("/")
    assert topic_in(subject) == topic


@pytest.mark.heavy
@given(TEXTS)
def test_a_header_keeps_its_text_and_adds_no_other(text):
    value = header_value(text)
    assert not re.search("[\r\n]|Nats-", value)
    assert unquote(value.strip()) == text


@pytest.mark.heavy
@given(
    st.lists(st.sampled_from(LEVELS), max_size=2),
    st.lists(st.sampled_from([*LEVELS, "+"]), max_size=2),
    st.sampled_from([[], ["#"]]),
)
def test_a_filter_matches_the_same_topics_as_in_mqtt(levels, wanted, rest):
    topic, topic_filter = "/".join(["a", *levels]), "/".join(["a", *wanted, *rest])
    matches = topic_matches_sub(topic_filter, topic)
    assert Filters([topic_filter]).match(topic) == matches
    assert any(covers(each, subject_of(topic)) for each in subjects_for([topic_filter])) == matches


def test_a_filter_for_everything_leaves_out_the_topics_of_the_system():
    assert Filters(["#"]).match("shop/till")
    assert Filters(["+/till"]).match("shop/till")
    assert not Filters(["#", "+/uptime"]).match("$SYS/uptime")
    assert Filters(["$SYS/#"]).match("$SYS/uptime")


def test_only_the_filters_that_exceed_a_stream_are_narrowed():
    assert narrowed(["shop/till", "home/#", "farm/#"], ["shop.>", "home.door"]) == ["shop/till", "home/door"]
