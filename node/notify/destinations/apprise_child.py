"""The program that `through_apprise` starts. It reads a job as JSON, and prints the outcome as its last line.

A job without `text` only checks the URL. Apprise reports every failure alike, so this program replaces some
functions of `requests`, `smtplib` and `socket` to see the cause. Its imports wait until it has the node's
import path, which the Debian package extends.
"""

import json
import os
import re
import smtplib
import socket
import sys
import threading
from typing import Any
from urllib.parse import unquote

Json = dict[str, Any]


def main() -> None:
    job = json.loads(sys.stdin.buffer.read())
    # The node kills this process in time, unless the node itself was killed.
    threading.Timer(job["total_s"], os._exit, [1]).start()
    sys.path[:] = job["path"]
    try:
        outcome = _work(job)
    except Exception as error:
        outcome = {"error": f"Apprise raised {type(error).__name__}"}
    _finish(outcome)


def _finish(outcome: Json) -> None:
    print("\n" + json.dumps(outcome), end="", flush=True)
    os._exit(0)  # threads must not keep the process


def _work(job: Json) -> Json:
    import apprise
    from apprise.plugins import N_MGR

    url = job["url"]
    scheme = url.partition(":")[0].lower()
    # Without an asset of our own, messages would carry Apprise's name and pictures from its web site.
    asset = apprise.AppriseAsset(app_id="Dayfly", app_desc="Dayfly", image_url_mask="", image_url_logo="")
    if scheme not in N_MGR:
        known = "ntfy+https://, https:// or a scheme of Apprise, such as tgram:// or mailtos://"
        return {"error": f"the scheme {scheme}:// is unknown; use {known}"}
    try:
        service = apprise.Apprise.instantiate(url, asset=asset, suppress_exceptions=False)
    except Exception as error:
        return {"error": f"Apprise rejects the {scheme}:// URL: {_without_url(str(error), url)}"}
    if service is None:
        return {"error": f"Apprise rejects the {scheme}:// URL: it is malformed, or needs another package"}
    if "text" not in job:
        return {"error": ""}
    failure: Json = {"error": "Apprise could not send the message; check the URL"}
    _watch_http(failure, job["connect_s"], job["read_s"])
    _watch_mail(failure, job["connect_s"], job["read_s"])
    connected = _watch_connections(is_probe=job["is_probe"])
    kind = {4: "warning", 5: "failure"}.get(job["priority"], "info")
    sent = apprise.Apprise(service, asset=asset).notify(job["text"], job["title"], kind, body_format="text")
    failure["unconnected"] = failure["error"].startswith("no answer") and not connected.is_set()
    return {"error": ""} if sent else failure


def _watch_connections(*, is_probe: bool) -> threading.Event:
    """Return an event that the first connection sets. A probe ends there, before anything is sent."""
    connected = threading.Event()
    socket_type: Any = socket.socket
    connect = socket_type.connect

    def watched(self: socket.socket, address: Any) -> None:
        connect(self, address)
        connected.set()
        if is_probe:
            _finish({"error": ""})

    socket_type.connect = watched
    return connected


def _without_url(text: str, url: str) -> str:
    """Return an error of Apprise without the parts of the URL that it quotes, mostly in parentheses."""
    values = re.sub(r"[?&]\w+=", " ", url)  # the names of parameters are no secret
    secret = f"{values} {unquote(values)}".lower()
    words = set(re.findall(r"[^\W_]+", secret))

    def hidden(match: re.Match[str]) -> str:
        word = match[0].lower()
        return "..." if word in words or (len(word) > 3 and word in secret) else match[0]

    return re.sub(r"[^\W_]+", hidden, re.sub(r" ?\(.*\)", "", text))[:200]


def _watch_http(failure: Json, connect_s: float, read_s: float) -> None:
    import requests

    session: Any = requests.Session
    send = session.send

    def watched(self: Any, request: Any, **options: Any) -> Any:
        options["timeout"] = (connect_s, read_s)  # after Apprise's 4 s, a slow service would get repeats
        if request.method != "GET":
            options["allow_redirects"] = False  # a redirect can drop the body, and still end in 200
        try:
            response = send(self, request, **options)
        except requests.RequestException as error:
            failure.update(error=f"no answer ({type(error).__name__})", status=0)
            raise
        if response.status_code >= 300:
            from node.http_client.retry_after import asked_pause_s

            failure.update(status=response.status_code, pause_s=asked_pause_s(response))
        return response

    session.send = watched


def _watch_mail(failure: Json, connect_s: float, read_s: float) -> None:
    create_connection, getreply = socket.create_connection, smtplib.SMTP.getreply

    def connect(address: Any, timeout: Any = None, *more: Any, **options: Any) -> socket.socket:
        try:
            connection = create_connection(address, connect_s, *more, **options)
        except OSError as error:
            failure["error"] = f"no answer ({error.strerror or 'timed out'})"
            raise
        connection.settimeout(read_s)
        return connection

    def reply(self: smtplib.SMTP) -> tuple[int, bytes]:
        code, text = getreply(self)
        if code >= 400:
            failure["error"] = f"the mail server answered {code}"
        return code, text

    socket.create_connection = connect
    smtplib.SMTP.getreply = reply  # type: ignore[method-assign]


if __name__ == "__main__":
    main()
