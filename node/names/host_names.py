"""The names by which clients know a machine."""

import re
from typing import Final

DNS_NAME: Final = re.compile(r"(?!-)[a-z0-9-]{1,63}(?<!-)(\.(?!-)[a-z0-9-]{1,63}(?<!-))*")


def host_names(hostname: str) -> list[str]:
    """Return the full, short and mDNS name, as far as a certificate can hold them."""
    try:
        full = hostname.encode("idna").decode().lower().removesuffix(".")
    except UnicodeError:
        return []
    short = full.partition(".")[0]
    if short == "localhost" or short.isdigit():
        return []
    return [name for name in dict.fromkeys((full, short, f"{short}.local")) if DNS_NAME.fullmatch(name)]
