"""What happens on the link. Each scenario begins with only the sender running."""

import contextlib
import socket
import time
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from random import Random

from cluster.membership.candidates import RELAYED_BACKOFF_S_MAX
from scripts.benches.links.mirror import Mirror
from scripts.benches.links.sites import Sites, notices, seconds_until
from scripts.benches.links.texts import Texts, noise, sales
from scripts.benches.report import Figures
from tests.hosts.nodes import PEER_PORT
from tests.hosts.thin_link import Shape
from tests.processes import wait_until

LAN = Shape(1_000_000, 0, 1)
THIN = Shape(256, 150, 1)
SATELLITE = Shape(2000, 700, 1)

SETTLE_S = 15
IDLE_S = 120
MONTH_S = 30 * 86_400
SINGLE_POSTS = 60
UPLOAD_S = 300
WINDOW_S = 30
WINDOWS_MAX = 8


def two_nodes(sites: Sites | Mirror) -> None:
    sites.start_receiver()
    _settle(sites)


def six_nodes(sites: Sites) -> None:
    sites.start_receiver()
    for side in (0, 0, 1, 1):
        sites.start(side)
    _settle(sites)


def six_nodes_one_port(sites: Sites) -> None:
    """Let connections cross the link only to the sender."""
    rule = f"iifname eth0 tcp flags == syn tcp dport != {PEER_PORT} drop"
    table = f"table inet firewall {{ chain input {{ type filter hook input priority 0; {rule}; }}; }}\n"
    for host in sites.link.hosts:
        host.space.run("nft", "-f", "-", script=table)
    six_nodes(sites)


def six_nodes_backed_off(sites: Sites) -> None:
    """Also wait until the dials to the closed ports are as rare as they stay."""
    six_nodes_one_port(sites)
    time.sleep(RELAYED_BACKOFF_S_MAX)


def _settle(sites: Sites | Mirror) -> None:
    wait_until(sites.is_linked, "the nodes link")
    time.sleep(SETTLE_S)


def _until_complete(sites: Sites | Mirror) -> float:
    return seconds_until(lambda: not sites.missing())


def metered(layout: Callable[..., None], sites: Sites | Mirror) -> Figures:
    """Count the bytes of idle nodes, and then all bytes at one post a second."""
    layout(sites)
    before = sites.link.bytes
    time.sleep(IDLE_S)
    after_idle = sites.link.bytes
    for text in sales(SINGLE_POSTS):
        sites.post([text])
        time.sleep(1)
    _until_complete(sites)
    return {
        "idle_month_mb": (after_idle - before) / IDLE_S * MONTH_S / 1e6,
        "record_bytes": (sites.link.bytes - after_idle) / SINGLE_POSTS,
    }


def burst(layout: Callable[..., None], make: Texts, count: int, sites: Sites | Mirror) -> Figures:
    """Post batches on a living link, and then an urgent record."""
    layout(sites)
    texts = make(count)
    figures = {}
    before = sites.link.bytes
    start_s = time.monotonic()
    sites.post(texts)
    if isinstance(sites, Sites):
        sites.post_alert()
        figures["urgent_s"] = seconds_until(sites.has_alert)
    _until_complete(sites)
    figures["complete_s"] = time.monotonic() - start_s
    # Duplicates may still be on their way, and they count too.
    seconds_until(partial(_is_quiet, sites))
    return figures | {"bytes_per_byte": (sites.link.bytes - before) / sum(map(len, texts))}


def _is_quiet(sites: Sites | Mirror) -> bool:
    """Whether the next three seconds use less than a sixth of the rate."""
    before = sites.link.bytes
    time.sleep(3)
    return sites.link.bytes - before < sites.link.shape.bytes_per_s / 2


def copy(make: Texts, sites: Sites | Mirror) -> Figures:
    """Let a new node copy 20,000 records."""
    texts = make(20_000)
    sites.post(texts)
    sites.start_receiver()
    took_s = _until_complete(sites)
    return {
        "complete_s": took_s,
        "link_filled_percent": 100 * sites.link.bytes_from[0] / (took_s * sites.link.shape.bytes_per_s),
        "bytes_per_byte": sites.link.bytes / sum(map(len, texts)),
    }


def upload(sites: Sites) -> Figures:
    """Leave the nodes idle, while another program's TCP connection fills the queue."""
    two_nodes(sites)
    near, far = sites.link.hosts
    received = 0
    with far.space.socket(socket.SOCK_STREAM) as server, near.space.socket(socket.SOCK_STREAM) as source:
        server.bind((far.address, 0))
        server.listen()
        source.connect(server.getsockname())
        source.setblocking(False)
        end_s = time.monotonic() + UPLOAD_S
        with server.accept()[0] as sink:
            while time.monotonic() < end_s:
                with contextlib.suppress(BlockingIOError):
                    source.send(bytes(1 << 20))
                with contextlib.suppress(BlockingIOError):
                    received += len(sink.recv(1 << 22, socket.MSG_DONTWAIT))
                time.sleep(0.05)
    return {"upload_kbit_per_s": received * 8 / 1000 / UPLOAD_S}


def far_away(sites: Sites) -> Figures:
    """Link, stay idle for a while, and post."""
    sites.start_receiver()
    linked_s = seconds_until(lambda: sites.receiver.peers)
    time.sleep(60)
    sites.post_alert()
    return {"linked_s": linked_s, "urgent_s": seconds_until(sites.has_alert)}


def _post_while_cut(sites: Sites, make: Texts) -> None:
    sites.cut()
    sites.post(make(12_000))
    sites.post_alert()
    sites.post(make(5), sites.receiver)


def windows(make: Texts, sites: Sites) -> Figures:
    """Catch up on a link that is open for 30 s at a time."""
    two_nodes(sites)
    _post_while_cut(sites, make)
    gains: list[int] = []
    while (before := sites.missing()) and len(gains) < WINDOWS_MAX:
        sites.link.is_cut = False
        time.sleep(WINDOW_S)
        sites.cut()
        gains.append(before - sites.missing())
    # The last window brings only the rest.
    return {"windows": len(gains), "worst_window_records": min(gains[:-1] or gains)}


def backlog(make: Texts, sites: Sites) -> Figures:
    """Catch up between nodes that share 15,000 records."""
    shape = sites.link.shape
    sites.link.shape = LAN
    sites.post(make(15_000))
    two_nodes(sites)
    _until_complete(sites)
    sites.link.shape = shape
    _post_while_cut(sites, make)
    before = sites.link.bytes
    sites.link.is_cut = False
    took_s = _until_complete(sites)
    seconds_until(partial(_is_quiet, sites))
    return {"complete_s": took_s, "link_mb": (sites.link.bytes - before) / 1e6}


def long_text(sites: Sites) -> Figures:
    """Post a text of 1 MB, and an alert behind it."""
    two_nodes(sites)
    sites.post(noise(1, 1_000_000))
    sites.post_alert()
    took_s = _until_complete(sites)
    # The pings that waited behind the text could still end the link.
    time.sleep(SETTLE_S)
    seconds_until(partial(_is_quiet, sites), 150)
    return {"complete_s": took_s, "link_mb": sites.link.bytes / 1e6}


def file(sites: Sites) -> Figures:
    """Send a file of 1.2 MB."""
    two_nodes(sites)
    sites.post_file(Random(0).randbytes(1_200_000))
    took_s = seconds_until(lambda: sites.receiver.get("/v1/node")["files"]["states"].get("complete"))
    return {"complete_s": took_s, "link_mb": sites.link.bytes / 1e6}


def plug(sites: Sites) -> Figures:
    """Pull the plug until the notice comes, and put it back."""
    two_nodes(sites)
    sites.link.is_cut = True
    lost_s = seconds_until(lambda: not sites.sender.peers)
    notice_s = lost_s + seconds_until(lambda: notices(sites.sender))
    sites.link.is_cut = False
    return {"lost_s": lost_s, "notice_s": notice_s, "linked_s": seconds_until(sites.is_linked)}


@dataclass(frozen=True)
class Scenario:
    shape: Shape
    play: Callable[..., Figures]
    with_nats: bool = False


SCENARIOS = {
    "metered": Scenario(THIN, partial(metered, two_nodes), with_nats=True),
    "metered-sites": Scenario(THIN, partial(metered, six_nodes)),
    "metered-port": Scenario(THIN, partial(metered, six_nodes_backed_off)),
    "burst": Scenario(THIN, partial(burst, two_nodes, sales, 12_000), with_nats=True),
    "burst-noise": Scenario(THIN, partial(burst, two_nodes, noise, 12_000), with_nats=True),
    "burst-sites": Scenario(THIN, partial(burst, six_nodes, sales, 2000)),
    "burst-port": Scenario(THIN, partial(burst, six_nodes_one_port, sales, 2000)),
    "copy": Scenario(THIN, partial(copy, sales), with_nats=True),
    "copy-noise": Scenario(THIN, partial(copy, noise), with_nats=True),
    "satellite": Scenario(SATELLITE, partial(copy, sales), with_nats=True),
    "satellite-noise": Scenario(SATELLITE, partial(copy, noise), with_nats=True),
    "upload-3": Scenario(Shape(2000, 150, 3), upload),
    "upload-6": Scenario(Shape(2000, 150, 6), upload),
    "far": Scenario(Shape(256, 3000, 1), far_away),
    "windows": Scenario(THIN, partial(windows, sales)),
    "windows-noise": Scenario(THIN, partial(windows, noise)),
    "backlog": Scenario(THIN, partial(backlog, sales)),
    "backlog-noise": Scenario(THIN, partial(backlog, noise)),
    "long-text": Scenario(Shape(64, 700, 2), long_text),
    "file": Scenario(Shape(64, 150, 8), file),
    "plug": Scenario(LAN, plug),
    "plug-far": Scenario(Shape(256, 3000, 1), plug),
}
