import time
from datetime import datetime, timedelta, timezone
from zoneinfo import ZoneInfo

import pytest

from node.inputs.times import future_ms

SUMMER = timezone(timedelta(hours=2))


def ms(iso):
    return round(datetime.fromisoformat(iso).timestamp() * 1000)


WEDNESDAY = ms("2031-05-14T12:00:00.250+02:00")

UNDERSTOOD = {
    "2031-05-14T12:30:00.250+02:00": ["30m", " 30  min ", "in 30 minutes", "+30m", "0.5h"],
    "2031-05-16T12:00:00.250+02:00": ["2 days", "1d24h"],
    "2031-05-14T20:30+02:00": [
        "8:30pm",
        "8:30 P.M.",
        "20:30",
        "today at 20:30:00",
        "wed 8:30pm",
        "18:30 UTC",
    ],
    "2031-05-15T10:00+02:00": [
        *("10am", "tomorrow, 10am", "Tomorrow 10 AM", "10am tomorrow", "on Thursday at 10:00"),
        *("2031-05-15 10am", "2031-05-15T10:00", "2031-05-15 10:00:00", "2031-05-15T08:00:00.000Z"),
        *(
            "2031-05-15T09:00+01:00",
            "2031-05-15T09:00:00 01:00",
            "2031-05-15 03:00 -0500",
            "20310515T080000Z",
        ),
        *("1936598400", "@1936598400", "1936598400.0"),
    ],
    "2031-05-15T00:00+02:00": ["12am", "midnight", "0:00", "2031-05-15"],
    "2031-05-15T12:00+02:00": ["12pm", "noon", "tomorrow", "thursday"],
    "2031-05-21T10:00+02:00": ["Wednesday, 10am"],
    "2031-05-21T20:00+02:00": ["next wednesday 8pm"],
    "9999-01-01T00:00Z": ["253370764800"],
}

REFUSED = {
    "is not a time": [
        *(
            "",
            "soon",
            "tomorow 10am",
            "10am banana",
            "10am EST",
            "tomorrow 8",
            "13pm",
            "0am",
            "24:00",
            "10:60",
        ),
        *("yesterday", "-5m", "5m ago", "1h30", "1M", "in 5", "1e3", "nan", "inf", "1e999s", "5/6"),
        *("2031-02-30", "2031-05-15T10:00+25:00", "friday midnight", "monday tuesday", "1m" * 5000),
    ],
    "is in the past": ["0s", "today", "today 10am", "2031-05-14", "2020-01-01T00:00Z"],
    "a duration needs a unit": ["0", "90", "1700000000"],
    "not milliseconds": ["1936598400000", "9" * 64],
}


def test_times_as_people_write_them():
    for due, texts in UNDERSTOOD.items():
        assert {text: future_ms(text, WEDNESDAY, SUMMER) for text in texts} == dict.fromkeys(texts, ms(due))


def test_what_is_not_wholly_understood_or_not_ahead_is_refused():
    for why, texts in REFUSED.items():
        for text in texts:
            with pytest.raises(ValueError, match=why) as refusal:
                future_ms(text, WEDNESDAY, SUMMER)
            assert text[:40] in str(refusal.value)
            assert len(str(refusal.value)) < 200


def check_daylight_saving(zone):
    for now, text, due in [
        ("2031-03-29T12:00+01:00", "tomorrow, 10am", "2031-03-30T10:00+02:00"),
        ("2031-03-29T12:00+01:00", "tomorrow", "2031-03-30T12:00+02:00"),
        ("2031-03-29T12:00+01:00", "1d", "2031-03-30T13:00+02:00"),
        ("2031-03-29T12:00+01:00", "2:30am", "2031-03-30T03:30+02:00"),
        ("2031-10-25T12:00+02:00", "2:30am", "2031-10-26T02:30+02:00"),
        ("2031-10-26T02:45+02:00", "2:30am", "2031-10-26T02:30+01:00"),
        ("2031-10-25T12:00+02:00", "2031-10-27T09:00", "2031-10-27T09:00+01:00"),
    ]:
        assert future_ms(text, ms(now), zone) == ms(due), (now, text)


if hasattr(time, "tzset"):  # Windows has no database of zones, and cannot change the zone of a process

    def test_daylight_saving(monkeypatch):
        check_daylight_saving(ZoneInfo("Europe/Berlin"))
        monkeypatch.setenv("TZ", "Europe/Berlin")
        time.tzset()
        try:
            check_daylight_saving(None)
        finally:
            monkeypatch.undo()
            time.tzset()
