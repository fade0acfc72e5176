"""Parse `--target`. The URL can contain a password or a token, so no error shows it."""

import re
from collections import Counter
from collections.abc import Sequence
from typing import NamedTuple
from urllib.parse import SplitResult, parse_qsl, urlsplit

from node.installation import extras_advice
from node.settings.values import secret_text

# Each needs a thread, and a bucket about 50 MB of memory.
TARGETS_MAX = 16

# The allowed query parameters, by scheme.
BUCKET_OPTIONS = {"s3": ("endpoint", "region"), "gs": ("endpoint",)}

# The time limit of a request to a bucket, which carries up to one part. obstore does not tell how much of it
# has left. Two parts at once need 140 kB/s.
BUCKET_PART_S = 120

_SCHEMES = ("http", "https", "tus+http", "tus+https", *BUCKET_OPTIONS)
_EXAMPLES = "http://HOST/upload, tus+https://HOST/files/, s3://BUCKET/FOLDER or gs://BUCKET/FOLDER"


class Target(NamedTuple):
    """A server that is sent each upload. `name` is public, `url` is secret."""

    name: str
    url: SplitResult

    def __repr__(self) -> str:
        return f"Target({self.name!r})"


def parse_target(text: str) -> Target:
    """Check the URL of a target. For `file:PATH`, take the URL from that file. Raises ValueError."""
    text = secret_text(text) if text.startswith("file:") else text
    url = _split(text, _SCHEMES)
    if url is None:
        raise ValueError(f"this is not the URL of a target; write {_EXAMPLES}")
    if url.scheme not in BUCKET_OPTIONS:
        return Target(url.netloc.rpartition("@")[2], url)  # even the path can be a secret
    options, allowed = dict(parse_qsl(url.query, keep_blank_values=True)), BUCKET_OPTIONS[url.scheme]
    if "@" in text or not set(options) <= set(allowed):
        raise ValueError(
            f"after the ? of a bucket, write only {' and '.join(allowed)}; keys go into the environment"
        )
    if "endpoint" in options and _split(options["endpoint"], ("http", "https")) is None:
        raise ValueError("the endpoint is not a URL; write for example ?endpoint=https://HOST:9000")
    from importlib.util import find_spec

    if find_spec("obstore") is None:
        raise ValueError(f"{url.scheme}:// needs the extra [s3]; {extras_advice('s3')}")
    return Target(f"{url.scheme}://{url.netloc}{url.path}", url)


def _split(text: str, schemes: Sequence[str]) -> SplitResult | None:
    try:
        url = urlsplit(text)
        has_host = (url.hostname or "").encode("idna") and url.port != 0
    except ValueError:
        return None
    return url if has_host and url.scheme in schemes and re.fullmatch(r"[!-~]+", text) else None


def named_apart(targets: Sequence[Target]) -> tuple[Target, ...]:
    """Make the names of targets unique: add ` #2`, ` #3` and so on to a name that repeats."""
    seen, apart = Counter[str](), list[Target]()
    for name, url in targets:
        seen[name] += 1
        apart.append(Target(name if seen[name] == 1 else f"{name} #{seen[name]}", url))
    return tuple(apart)
