"""`dayfly jobs`, and the wait for encoding in `dayfly send --wait`."""

import math
import re
import shutil
import sys
import time

import click
import msgspec

from dayfly.cli.clock import now_ms
from dayfly.cli.options import json_option, node_options, text_to_send, wants_json
from dayfly.cli.table import print_table, wrapped
from dayfly.client import Client, NodeRefused, VideoView
from dayfly.client.request import RESPONSE_TIMEOUT_S
from dayfly.client.transport import Repeat, Request
from node.http_client.media_types import JSON
from node.inputs.duration import time_span
from node.inputs.names import plain
from node.process.terminal import EXIT_REFUSED, EXIT_USAGE, end, shown_json
from node.schema.media import JOB_STATES, JobsView


@click.command()
@click.argument("action", required=False, type=click.Choice(["retry", "cancel"]), metavar="[retry|cancel")
@click.argument("id", required=False, callback=text_to_send, metavar="ID]")
@click.option("--state", type=click.Choice(JOB_STATES), help="List only the jobs in this state.")
@node_options
@json_option
def jobs(action: str | None, id: str | None, state: str | None, client: Client, as_json: bool) -> None:
    """List, retry or cancel the jobs that encode videos.

    \b
    dayfly jobs --state dead
    dayfly jobs retry holiday.mp4     allows three more tries
    dayfly jobs cancel holiday.mp4    the uploaded file stays

    ID is the id of a video, or the key of its job.
    """
    if action is None:
        with client.ask("GET", f"/v1/jobs?state={state}" if state else "/v1/jobs") as response:
            _print_jobs(response.decode(JobsView), state, as_json)
        return
    if id is None:
        end(f"name the video, for example: dayfly jobs {action} holiday.mp4", EXIT_USAGE)
    path = f"/v1/jobs/{_key(client, id)}"
    method, path = ("POST", f"{path}/retry") if action == "retry" else ("DELETE", path)
    # A retry that a frozen node runs late would undo a later cancellation, and the reverse.
    request = Request(method, path, None, {"accept": JSON}, Repeat.AFTER_FAILURE)
    with client.transport.ask(client.addresses, request, RESPONSE_TIMEOUT_S) as response:
        video = response.decode(VideoView)
    if action == "cancel" and video.state != "cancelled":
        end(f"{video.id} is already {video.state}; to delete it, use dayfly retract", EXIT_REFUSED)
    _print_job(video, as_json)


def wait_for_video(client: Client, id: str, timeout_s: float | None, as_json: bool) -> str:
    """Show progress until the job ends or times out. Return why the video is not ready; empty if it is."""
    end_s = time.monotonic() + (math.inf if timeout_s is None else timeout_s)
    told = ""
    video = client.video(id)
    is_terminal = sys.stderr.isatty()
    while not video.is_settled and time.monotonic() < end_s:
        if video.detail not in ("", told):
            told = video.detail
            click.echo(wrapped(f"{id}: {told}"), err=True)
        line = _job_line(video)[1 - shutil.get_terminal_size().columns :]
        if is_terminal:
            click.echo(line, nl=False, err=True)
        try:
            video = client.video(id, wait_s=1)
        finally:
            if is_terminal:
                click.echo("\r\x1b[K", nl=False, err=True)
    _print_job(video, as_json)
    if video.state == "ready" and video.detail:
        click.echo(wrapped(f"{id}: {video.detail}"), err=True)
    return (
        ""
        if video.state == "ready"
        else f"{id} is not encoded: {video.detail or f'its job is {video.state}'}"
    )


def _print_job(video: VideoView, as_json: bool) -> None:
    click.echo(shown_json(msgspec.json.encode(video)) if wants_json(as_json) else _job_line(video))


def _job_line(video: VideoView) -> str:
    node = f" on {video.node}" if video.state == "encoding" else ""
    return plain(f"{video.id}  {video.state}{node}, {_progress(video)}".removesuffix(", "))


def _key(client: Client, id: str) -> str:
    try:
        return client.video(id).key
    except NodeRefused as refused:
        if refused.code != "not-found":
            raise
    if not re.fullmatch(r"[0-9a-f]{32}", id):
        end(f"there is no video with the id {id!r}; dayfly jobs lists all videos", EXIT_REFUSED)
    return id


def _print_jobs(listed: JobsView, state: str | None, as_json: bool) -> None:
    videos = listed.jobs[::-1]
    if wants_json(as_json):
        for video in videos:
            _print_job(video, as_json=True)
    else:
        rows = [[v.id, v.state, v.node, time_span(v.expires_at - now_ms()), _progress(v)] for v in videos]
        empty = f"no job is {state}" if state else "no videos; send one: dayfly send holiday.mp4"
        print_table(["id", "state", "node", "left", "result"], rows, spare=["left", "node"], empty=empty)
        if details := [wrapped(f"{video.id}: {video.detail}") for video in videos if video.detail]:
            click.echo("\n".join(["", *details]))
    if listed.more:
        click.echo(f"dayfly: these are only the newest {len(videos)} jobs; choose with --state", err=True)


def _progress(video: VideoView) -> str:
    if video.state == "ready":
        return " and ".join(f"{min(q.width, q.height)}p" for q in video.qualities) or "only sound"
    if video.progress is not None:
        left = f", done in {time_span(video.left_s * 1000)}" if video.left_s else ""
        about = "about " if video.estimated else ""
        return f"{about}{video.progress:.0%}{left}"
    failed = sum(each.code != "stopped" for each in video.tries if each.code)
    return f"{failed} {'try' if failed == 1 else 'tries'} failed" if failed else ""
