"""Blocking uploads to S3 and Google Cloud Storage.

obstore finds the credentials in the environment, and aborts an upload that fails.
"""

import re
from collections.abc import Iterator
from datetime import timedelta
from functools import cache
from typing import Any
from urllib.parse import SplitResult, parse_qsl, unquote

from obstore.exceptions import BaseError
from obstore.store import GCSStore, S3Store

from node.apps.files.targets.outgoing import ArrivingFile, OutgoingFile
from node.delivery.failure import Failure

_PART_BYTES, _PARTS_MAX = 8 * 1024 * 1024, 9_000  # S3 allows 10,000

# obstore does not tell how much of a part has left. Two parts at once need 140 kB/s.
_PART_S = 120


def send_to_bucket(url: SplitResult, outgoing: OutgoingFile | ArrivingFile) -> None:
    """Upload a file to a bucket. Raises Failure."""
    body: Iterator[bytes] | bytes
    if isinstance(outgoing, ArrivingFile):
        size, body = outgoing.size_max or 0, outgoing.blocks()
    else:
        size = outgoing.manifest.size
        body = outgoing.blocks() if size > _PART_BYTES else b"".join(outgoing.blocks())
    try:
        _store(url).put(
            object_key(outgoing.id, outgoing.name),
            body,
            attributes={"Content-Type": outgoing.content_type},
            chunk_size=max(_PART_BYTES, size // _PARTS_MAX),
            max_concurrency=2,  # each part is in memory
        )
    except (BaseError, OSError, ValueError) as error:
        raise _explained(str(error)) from None


def object_key(id: str, name: str) -> str:
    """The key stays inside the target's prefix, whatever the id."""
    parts = id.split("/")
    if parts[-1] != name:
        parts.append(name)
    return "/".join(part if part.strip(".") else f"_{part}" for part in parts)


@cache
def _store(url: SplitResult) -> S3Store | GCSStore:
    options: dict[str, Any] = dict(parse_qsl(url.query))
    options["client_options"] = dict[str, object](timeout=timedelta(seconds=_PART_S))
    if options.get("endpoint", "").startswith("http:"):
        options["client_options"]["allow_http"] = True
    options["retry_config"] = {"max_retries": 3, "retry_timeout": timedelta(seconds=_PART_S - 1)}
    options["prefix"] = unquote(url.path).strip("/") or None
    if url.scheme == "s3":
        return S3Store(url.netloc, **options)
    if "endpoint" in options:
        options["base_url"] = options.pop("endpoint")
    return GCSStore(url.netloc, **options)


def _explained(text: str) -> Failure:
    """Keep only the status and the code of obstore's message: the rest can contain credentials."""
    if status := re.search(r"status code: ([345]\d\d)", text):
        code = re.search(r"<Code>([A-Za-z]{1,40})</Code>", text)
        return Failure(
            f"the bucket answered {status[1]} {code[1] if code else ''}".strip(),
            final=True,
            status=int(status[1]),
        )
    check = "check the endpoint, the region, and the credentials in the node's environment"
    if "TimedOut" in text:
        return Failure(f"the bucket did not answer in time; {check}", final=True, status=504)
    return Failure(f"cannot use the bucket; {check}", final=True, status=502)
