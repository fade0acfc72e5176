"""Report to checks over HTTP, and read what follows."""

import json

from tests.api.access.endpoints import ADMIN
from tests.api.apps.ntfy.client import ask, events, say

JOB = "/v1/series/jobs/a"
REPORT = f"{JOB}?in=1m&back=back"


async def check_of(it):
    rows = (await say(it, "GET", "/v1/series?prefix=jobs/a"))["series"]
    return rows[0]["check"] if rows else None


async def heard(it):
    """Return what a subscriber of ntfy has got: the texts, each with its tags."""
    messages = events(await ask(it, "GET", "/jobs/json?poll=1"))
    return [(m["message"], *m.get("tags", ())) for m in messages if m["event"] == "message"]


async def refused(it, method, target, *headers):
    answer = await ask(it, method, target, *headers, body=b"alarm")
    assert answer.status >= 400, answer
    return json.loads(answer.body)


async def ping(it, path, body=b"", *headers, token=ADMIN, method="POST"):
    return (await it.ask(f"{method} /v1/ping/{path}", token, body, *headers)).status


def posted(it):
    records = (record for _, record in it.node.arrivals(0, 1000) if record and record.id[0] != ".")
    return [record.raw for record in records]
