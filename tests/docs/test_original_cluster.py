"""Check the rules of `docs/examples/original_cluster.py`. These tests need no libp2p."""

import base64
import json
import subprocess
from pathlib import Path

import pytest

from dayfly.client import ReceivedRecord
from docs.examples import original_cluster
from docs.examples.original_cluster import OriginalRecord, addresses_in, read_message, ttl_for, write_message
from tests.api.nodes import lone_node
from tests.installed import Installed
from validator import TTL_S_MIN

NOW, DAY = 1_800_000_000, 86_400
HELLO = {"id": "a", "raw": "hello", "signature": "5d41402abc4b2a76b9719d911017c592", "time_stamp": str(NOW)}


def message(type: int = 1, **changes: object) -> bytes:
    """Return a message as the original writes it."""
    payload = base64.b64encode(json.dumps(HELLO | changes).encode()).decode()
    return json.dumps({"Type": type, "Payload": payload}).encode()


def sent(left_s: float, raw: str = "hello") -> bytes | None:
    """Return what the example sends for a record of Dayfly that has this many seconds to live."""
    return write_message(
        ReceivedRecord("a", raw, "no MD5", NOW * 1000, int((NOW + left_s) * 1000), "", 5), NOW
    )


@pytest.mark.heavy_after_first
@pytest.mark.parametrize(
    ("age_s", "lives"),
    [(DAY - 60, 1), (DAY - 10, 1), (DAY - 9, 0), (DAY, 0), (2 * DAY, 0), (0, 1), (-9, 1), (-3600, 1)],
)
def test_a_record_that_is_repeated_for_ever_is_not_immortal(age_s: int, lives: int) -> None:
    """The original repeats a record every second. Dayfly gets it at most once, and it ends there on time."""
    now_s, ends = NOW + age_s + 0.25, list[float]()
    while now_s < NOW + 2 * DAY + 600:
        if ttl := ttl_for(OriginalRecord(**HELLO), now_s):
            assert TTL_S_MIN <= ttl <= DAY
            ends.append(now_s + ttl)
        now_s += ttl or 1
    assert len(ends) == lives
    early_s = 0 if age_s >= 0 else TTL_S_MIN
    assert all(-early_s <= end - (NOW + DAY) < 1 for end in ends)


def test_a_record_that_could_expire_on_the_way_is_not_sent() -> None:
    """The original would keep it for ever."""
    assert sent(60)
    assert sent(59.9) is None


@pytest.mark.parametrize("left_s", [600, DAY])
def test_a_record_ends_in_the_original_when_it_ends_in_dayfly(left_s: int) -> None:
    """The message has the original's form and signature, and a time stamp one day before the end."""
    envelope = json.loads(sent(left_s) or "")
    assert envelope["Type"] == 1
    assert json.loads(base64.b64decode(envelope["Payload"])) == HELLO | {
        "time_stamp": str(NOW + left_s - DAY)
    }


def test_a_record_that_is_too_large_for_libp2p_is_not_sent() -> None:
    """Base64 makes a text longer by a third."""
    assert sent(DAY, "x" * 770_000)
    assert sent(DAY, "x" * 790_000) is None


def test_only_valid_messages_are_read() -> None:
    """A signature can be in upper case. A broken message raises no exception."""
    assert read_message(message()) == OriginalRecord(**HELLO)
    assert read_message(message(signature=HELLO["signature"].upper()))
    broken = [b"", b"\xff", b'{"x":' + b"[" * 100_000, message(type=2), message(raw="other"), message(id="")]
    broken += [message(time_stamp=stamp) for stamp in ("", "soon", "9" * 400, NOW)]
    assert not any(map(read_message, broken))


def test_only_the_address_that_answered_is_dialled() -> None:
    """An mDNS answer also names the loopback address, at which another host cannot reach the peer."""
    addresses = [f"/ip4/{ip}/tcp/4001/p2p/Qm{'a' * 44}" for ip in ("10.0.0.2", "127.0.0.1")]
    texts = [f"dnsaddr={address}".encode() for address in addresses]
    assert addresses_in(b"".join(bytes([len(text)]) + text for text in texts), "10.0.0.2") == addresses[:1]


@pytest.mark.parametrize("setting", ["--key-file", "--write-token", "--ttl"])
@pytest.mark.heavy
def test_it_refuses_a_cluster_that_is_protected_or_has_another_life(
    installed: Installed, tmp_path: Path, setting: str
) -> None:
    """The example ends with one line that says what to do."""
    value = {"--key-file": str(tmp_path / "key"), "--write-token": "a-long-enough-secret", "--ttl": "1h"}[
        setting
    ]
    if setting == "--key-file":
        installed.run("dayfly", "keygen", "-o", value, folder=tmp_path)
    with lone_node(setting, value) as node:
        command = ["python", original_cluster.__file__, node.url]
        done = subprocess.run(command, env=installed.environment, capture_output=True, text=True)
    (line,) = done.stderr.splitlines()
    assert done.returncode == 1
    assert line.endswith("--ttl 24h" if setting == "--ttl" else "--open")
