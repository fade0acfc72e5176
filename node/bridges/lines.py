"""Post each line that a program prints as a record. If the program prints too fast, its pipe blocks."""

import time
from collections.abc import Callable, Iterator

import msgspec

from node.bridges.inlet import NewRecord, Report, post_patiently
from node.client import Client, NodeRefused
from validator import RAW_BYTES_MAX

LINES_AT_ONCE = 500
LINES_READ_BYTES = 64 * 1024

LINES_PAUSE_S = 0.05
"""After a small batch, how many seconds to let more lines gather. Each batch costs a connection."""


class _JsonLine(msgspec.Struct, omit_defaults=True):
    raw: str
    id: str | None = None
    attributes: dict[str, str] = {}
    ttl: str | int | None = None


def _parse(line: bytes, is_json: bool) -> NewRecord:
    """Parse one line of input into the fields of a new record. Raises ValueError if the line is invalid."""
    if len(line) > RAW_BYTES_MAX:
        raise ValueError(f"it has more than {RAW_BYTES_MAX} bytes")
    try:
        return (
            dict(msgspec.to_builtins(msgspec.json.decode(line, type=_JsonLine)))
            if is_json
            else {"raw": line.decode()}
        )
    except UnicodeError:
        raise ValueError("it is not UTF-8") from None
    except (msgspec.DecodeError, RecursionError) as error:
        raise ValueError(f'{error}; with --json, write lines like {{"raw": "text"}}') from None


def post_lines(
    client: Client,
    read: Callable[[int], bytes],
    complete: Callable[[NewRecord], NewRecord],
    report: Report,
    is_json: bool,
) -> tuple[int, int]:
    """Post each line of the input as a record. Return the numbers of posted and of refused lines.

    Args:
        read: returns the input that is available, or no bytes when the input ends.
        complete: adds the id and other fields to a parsed line. It raises ValueError if the line is wrong.
    """
    posted = refused = number = 0
    for lines in _batches(read):
        records, troubles = dict[int, NewRecord](), dict[int, str]()
        for line in lines:
            number += 1
            try:
                if line:
                    records[number] = complete(_parse(line, is_json))
            except ValueError as error:
                troubles[number] = str(error)
        receipts = post_patiently(client, records.copy, report)
        for receipt in receipts.values():
            if receipt.status == 400 and not is_json:  # an option is wrong, so every line would be refused
                raise NodeRefused(receipt.status, receipt.code, receipt.detail)
        troubles |= {n: receipt.detail for n, receipt in receipts.items() if receipt.code}
        for n, trouble in sorted(troubles.items()):
            report(f"line {n} is skipped: {trouble}")
        posted += sum(not receipt.code for receipt in receipts.values())
        refused += len(troubles)
    return posted, refused


def _batches(read: Callable[[int], bytes]) -> Iterator[list[bytes]]:
    rest = b""
    while data := read(LINES_READ_BYTES):
        *lines, rest = (rest + data).split(b"\n")
        rest = rest[: RAW_BYTES_MAX + 2]  # this is enough to see that the line is too long
        for start in range(0, len(lines), LINES_AT_ONCE):
            yield [line.removesuffix(b"\r") for line in lines[start : start + LINES_AT_ONCE]]
        if len(data) < LINES_READ_BYTES // 16:
            time.sleep(LINES_PAUSE_S)
    yield [rest]
