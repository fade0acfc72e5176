"""Blocking reads and writes of objects in S3 and Google Cloud Storage.

obstore finds the credentials in the environment, and aborts an upload that fails. Its timeout covers a whole
request, so a large object travels in parts of 8 MiB in both directions. Every error becomes a `Failure`.
"""

import re
from collections.abc import Generator, Iterator
from contextlib import contextmanager, suppress
from datetime import timedelta
from functools import cache
from typing import TYPE_CHECKING, Any, NamedTuple
from urllib.parse import SplitResult, parse_qsl, unquote

from obstore.exceptions import BaseError, GenericError, InvalidPathError
from obstore.store import GCSStore, S3Store

from node.delivery.failure import Failure
from node.settings.targets import BUCKET_PART_S
from validator.manifest import FILE_BYTES_MAX

if TYPE_CHECKING:
    from obstore import GetResult, ObjectMeta

PART_BYTES = 8 * 1024 * 1024
_PARTS_MAX = 9_000  # S3 allows 10,000

# A request outlasts an outage of 6 s. obstore does not repeat one that was refused for its credentials.
_RETRIES = {
    "max_retries": 6,
    "backoff": {"init_backoff": timedelta(seconds=1), "max_backoff": timedelta(seconds=3), "base": 2},
    "retry_timeout": timedelta(seconds=BUCKET_PART_S - 1),
}

_BLOCK_BYTES = 256 * 1024


class StoredObject(NamedTuple):
    """An object as it was at one time. `version` changes when the object does."""

    key: str
    size: int
    e_tag: str | None
    version: str


class Bucket:
    """The objects below the folder of a URL that `parse_target` has accepted. `name` is safe to show."""

    def __init__(self, url: SplitResult) -> None:
        self.name = f"{url.scheme}://{url.netloc}{url.path}".rstrip("/")
        self.folder = unquote(url.path).strip("/")
        self._url = url

    def put(self, key: str, body: Iterator[bytes] | bytes, size_max: int, content_type: str) -> None:
        """Store an object whole, or not at all. `size_max` decides the size of its parts."""
        # The parts are in memory, so a client's claim about the size must not make them ever larger.
        part_bytes = max(PART_BYTES, min(size_max, FILE_BYTES_MAX) // _PARTS_MAX)
        with _explaining():
            _store(self._url).put(
                key, body, attributes={"Content-Type": content_type}, chunk_size=part_bytes, max_concurrency=2
            )

    def find(self, key: str) -> StoredObject | None:
        """Describe an object. Return None only if the bucket exists and lacks it."""
        with _explaining():
            store = _store(self._url)
            with suppress(FileNotFoundError):
                return _described(key, store.head(key))
            # A missing bucket gives the same error as a missing object, but it cannot be listed.
            store.list_with_delimiter(key)
            with suppress(FileNotFoundError):  # The bucket may have appeared between the two requests.
                return _described(key, store.head(key))
        return None

    def is_empty(self) -> bool:
        """Return whether the folder has no object at any depth."""
        # obstore refuses a listing that has a name such as `a//b`, but that is an object too.
        with _explaining(), suppress(InvalidPathError):
            return not next(_store(self._url).list(chunk_size=1), None)
        return False

    def read(self, stored: StoredObject) -> Iterator[bytes]:
        """Yield the bytes of this version of an object. Raises Failure if the object has changed."""
        size = 0
        with _explaining():
            for response in self._responses(stored):
                # Not every server obeys If-Match.
                if _described(stored.key, response.meta) != stored:
                    raise Failure("the object has changed while it was read")
                for block in response.stream(_BLOCK_BYTES):
                    size += len(block)
                    yield bytes(block)
        if size != stored.size:
            raise Failure(f"the bucket has sent {size} bytes of an object of {stored.size}")

    def _responses(self, stored: StoredObject) -> Iterator[GetResult]:
        for start in range(0, stored.size, PART_BYTES):
            part = start, min(start + PART_BYTES, stored.size)
            try:
                yield _store(self._url).get(stored.key, options={"range": part, "if_match": stored.e_tag})
            except GenericError as error:
                # rclone 1.73 answers a range with the status 200, which obstore refuses.
                if start or "non-partial response" not in str(error):
                    raise
                yield _store(self._url, is_endless=True).get(stored.key, options={"if_match": stored.e_tag})
                return


def _described(key: str, meta: ObjectMeta) -> StoredObject:
    return StoredObject(key, meta["size"], meta["e_tag"], f"{meta['e_tag']} {meta['last_modified']}")


@cache
def _store(url: SplitResult, is_endless: bool = False) -> S3Store | GCSStore:
    """With `is_endless`, a request times out only if the server is silent."""
    timeouts = {"timeout": timedelta(seconds=BUCKET_PART_S)}
    if is_endless:
        timeouts = {"timeout": timedelta(days=7), "read_timeout": timedelta(seconds=BUCKET_PART_S)}
    options: dict[str, Any] = dict(parse_qsl(url.query))
    options["client_options"] = timeouts
    if options.get("endpoint", "").startswith("http:"):
        options["client_options"]["allow_http"] = True
    options["retry_config"] = _RETRIES
    options["prefix"] = unquote(url.path).strip("/") or None
    if url.scheme == "s3":
        return S3Store(url.netloc, **options)
    if "endpoint" in options:
        options["base_url"] = options.pop("endpoint")
    return GCSStore(url.netloc, **options)


@contextmanager
def _explaining() -> Generator[None]:
    try:
        yield
    except (BaseError, OSError, ValueError) as error:
        raise _explained(str(error)) from None


def _explained(text: str) -> Failure:
    """Keep only the status and the code of obstore's message: the rest can contain credentials."""
    if status := re.search(r"status code: ([345]\d\d)", text):
        code = re.search(r"<Code>([A-Za-z]{1,40})</Code>", text)
        return Failure(
            f"the bucket answered {status[1]} {code[1] if code else ''}".strip(),
            final=True,
            status=int(status[1]),
        )
    if "service account file" in text:
        # The variable's value is left out, because people also put the key itself there.
        fix = (
            "GOOGLE_APPLICATION_CREDENTIALS must name a readable file with the JSON key of a service account"
        )
        return Failure(f"cannot use the key file; {fix}", final=True, status=502)
    check = "check the endpoint, the region, and the credentials in the environment"
    if "TimedOut" in text:
        return Failure(f"the bucket did not answer in time; {check}", final=True, status=504)
    return Failure(f"cannot use the bucket; {check}", final=True, status=502)
