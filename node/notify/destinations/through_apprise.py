"""Run Apprise in one child process for each message.

Apprise cannot be interrupted, and would keep tens of megabytes in the node. The URL goes to the child's
standard input, where no process list shows it.
"""

import re
import subprocess
import sys
from importlib.util import find_spec
from pathlib import Path

import msgspec
import trio

from node.delivery.endpoint import Answer
from node.notify.message import Message

_CHILD = str(Path(__file__).with_name("apprise_child.py"))

# Apprise escapes HTML and Markdown, but not a chat's mentions, nor RFC 2047 in the subject of a mail.
# A space of zero width after their first character keeps them text.
_MENTION = re.compile(r"(?<!\w)@(?=(?:everyone|here|channel|all|room)\b)|<(?=@[!&]?\d)")
_NO_WIDTH = "\N{ZERO WIDTH SPACE}"


class _Outcome(msgspec.Struct):
    """What the child prints. `error` is empty after a success, and `status` is that of an HTTP refusal."""

    error: str
    status: int = 0
    pause_s: float = 0.0
    unconnected: bool = False


class NoConnection(msgspec.Struct):
    reason: str


def missing(scheme: str) -> str:
    """Return how to install Apprise, or "" if it is there."""
    if find_spec("apprise") is not None:
        return ""
    return (
        f"Apprise is missing, and without it only ntfy+http(s):// and http(s):// work, not {scheme}://; "
        "install Dayfly with: pipx install --force '.[notify]' (or pip install '.[notify]'), and restart it"
    )


async def check(url: str, total_s: float) -> str:
    """Return why Apprise rejects the URL, or ""."""
    return (await _run(url=url, total_s=total_s)).error


async def send(
    url: str, message: Message, connect_s: float, read_s: float, total_s: float
) -> Answer | NoConnection | str:
    """Return "" after a success. Otherwise return the service's answer if it gave one, or else the reason."""
    text = f"{message.text}\n{message.click}" if message.click else message.text
    title = " ".join(message.title.split()).replace("=?", f"={_NO_WIDTH}?")
    title = _without_mentions(title)
    text = _without_mentions(text)
    outcome = await _run(
        url=url,
        title=title,
        text=text if text.strip() else message.id,  # Apprise refuses an empty text
        priority=message.priority,
        is_probe=message.is_probe,
        connect_s=connect_s,
        read_s=read_s,
        total_s=total_s,
    )
    if outcome.unconnected:
        return NoConnection(outcome.error)
    return Answer(outcome.status, outcome.pause_s, b"") if outcome.status else outcome.error


def _without_mentions(text: str) -> str:
    return _MENTION.sub(rf"\g<0>{_NO_WIDTH}", text)


async def _run(**job: object) -> _Outcome:
    """Run the child with this job, and return its outcome. Cancelling kills it."""
    try:
        done = await trio.run_process(
            [sys.executable, "-I", _CHILD],
            stdin=msgspec.json.encode({**job, "path": [str(folder) for folder in sys.path]}),
            capture_stdout=True,
            stderr=subprocess.DEVNULL,  # a traceback could quote the URL
            check=False,
            deliver_cancel=_kill,
        )
    except OSError as error:
        return _Outcome(f"Apprise cannot be started ({error.strerror})")
    try:
        return msgspec.json.decode(done.stdout.rpartition(b"\n")[2], type=_Outcome)
    except msgspec.DecodeError:
        return _Outcome(f"Apprise ended without a result (exit status {done.returncode})")


async def _kill(child: trio.Process) -> None:
    child.kill()
