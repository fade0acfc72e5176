"""Large batches are stored in slices, and other requests run in between. Refused lines are logged."""

import msgspec
import pytest
import trio
from structlog.testing import capture_logs

from api.openapi.declare import NDJSON
from api.publish import SLICE_BYTES, SLICE_LINES
from api.routes.posting import answer_post
from cluster.pacing import LOG_EVERY_S
from tests.api.access.sites import ready, site  # noqa: F401
from tests.cluster.peer import config, running


@pytest.mark.parametrize(
    ("lines", "line_bytes", "slices"),
    [
        (2 * SLICE_LINES + 1, 100, [SLICE_LINES, SLICE_LINES, 1]),
        (10, SLICE_BYTES // 4, [4, 4, 2]),
        (10, SLICE_BYTES // 4 + 10, [3, 3, 3, 1]),
        (2, SLICE_BYTES + 10, [1, 1]),
    ],
)
async def test_a_slice_is_so_many_lines_or_bytes(lines: int, line_bytes: int, slices: list[int]) -> None:
    """A slice has a maximum number of lines and of bytes.

    A line that is longer than that is a slice alone.
    """
    heard: list[int] = []

    # The line end counts as part of a line. The last line has none.
    made = [msgspec.json.encode({"id": f"{n:06}", "raw": ""}) for n in range(lines)]
    padded = [m.replace(b'""', b'"' + b"x" * (line_bytes - len(m) - 1) + b'"') for m in made]
    async with running(config()) as node:
        node.bus.listen(lambda events: heard.append(len(events)))
        answer = await answer_post(node, b"\n".join(padded), NDJSON)
    assert answer.body.count(b'"status":201') == lines
    assert heard == slices


async def test_short_lines_do_not_let_long_ones_share_a_slice():
    heard = []
    long, short = (msgspec.json.encode({"raw": "x" * size}) + b"\n" for size in (SLICE_BYTES, 1))
    async with running(config()) as node:
        node.bus.listen(lambda events: heard.append(len(events)))
        await answer_post(node, long * 3 + short * 100 + b"\n" * 1000, NDJSON)
    assert heard == [1, 1, 1, 100]


@pytest.mark.parametrize("fast", [True, False])
async def test_refused_lines_are_logged_once_a_minute_for_each_code_and_without_a_token(fast):
    """A log shipper does not show the receipts of a batch."""
    async with site(fast=fast) as it:
        token = it.token("shipper", post=("logs/",))
        posts = [{"raw": "good"}, {"message": "x"}, {"raw": 1}, {"raw": "x", "id": token}]
        batch = msgspec.json.Encoder().encode_lines(posts).decode()
        with capture_logs() as lines:
            for _ in range(2):
                assert await it.status(token, "POST /v1/records", batch, f"Content-Type: {NDJSON}") == 403
            it.access.note_refused_line("bad-json", "again", "::1", trio.current_time() + LOG_EVERY_S)
    logged = [line for line in lines if line["event"] == "refused a line of a batch"]
    forbidden, bad_json, later = logged
    assert (bad_json["log_level"], bad_json["address"]) == ("warning", "127.0.0.1")
    assert "missing required field `raw`" in bad_json["reason"]
    assert (forbidden["code"], later["reason"]) == ("forbidden", "again")
    assert token not in str(lines)
