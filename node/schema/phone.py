"""The response of `/v1/phone`, which the node writes and `dayfly phone` reads."""

import msgspec


class PhoneCode(msgspec.Struct, frozen=True):
    """A QR code of `url`. Each of `rows` has a 1 for a dark module. They include the quiet zone."""

    title: str
    url: str
    rows: list[str]


class PhoneStep(msgspec.Struct, frozen=True):
    """One instruction. `literal` is a command or a fingerprint that belongs to it, or empty."""

    title: str
    text: str
    literal: str = ""


class PhoneView(msgspec.Struct, frozen=True):
    """How a phone subscribes to `topic` at `server`.

    If the node knows no address that a phone can reach, `server` and `codes` are empty, and `steps` has the
    cause and the fix."""

    topic: str
    server: str
    steps: list[PhoneStep]
    codes: list[PhoneCode]
