"""Log links that open, end or are missing, at a bounded rate."""

import trio

from cluster.links.link import Link
from cluster.membership.peers import LINKS_MAX
from cluster.pacing import LogLimit
from cluster.protocol.engine_io import ReportReady
from eventbus.log import Logger

_log = Logger("dayfly.cluster")

# Lines a minute, so that peers that reconnect all the time cannot fill the disk.
LINKS_LOGGED_MAX = 2 * LINKS_MAX

# A machine that wakes finds all its links dead, and has new ones a moment later. That needs no warning.
ISOLATION_GRACE_S = 5.0


def log_gaps(effect: ReportReady, waited_s: float) -> None:
    if effect.join_silence:
        _log.warning(
            "this node is ready, but no --join address has answered, so records may be missing;"
            " check the addresses with `dayfly doctor`",
            waited_s=waited_s,
            join=effect.join_silence,
        )
    if effect.unfinished:
        _log.warning(
            "this node is ready, but could not copy all records of some peers;"
            " stop none of them until `dayfly peers` shows them in sync",
            peers=effect.unfinished,
        )


class LinkLog:
    def __init__(self) -> None:
        self._logged = LogLimit(LINKS_LOGGED_MAX)
        self._unlogged = 0
        self._isolated_since_s: float | None = None
        self._warned = False
        self._isolations = LogLimit()
        self._holds = LogLimit()

    def held(self) -> None:
        if self._holds.allows(trio.current_time()):
            _log.error(
                "this node is not ready, because a --join address refuses it; check its settings and clock,"
                " or start without the cluster's data by turning off --wait-if-refused"
            )

    def isolation(self, *, isolated: bool) -> None:
        """Warn once for each isolation that lasts, and at most once a minute. The next `peer up` ends it."""
        if not isolated:
            self._isolated_since_s = None
            self._warned = False
            return
        now_s = trio.current_time()
        if self._isolated_since_s is None:
            self._isolated_since_s = now_s
        has_lasted = now_s - self._isolated_since_s >= ISOLATION_GRACE_S
        if has_lasted and not self._warned and self._isolations.allows(now_s):
            self._warned = True
            _log.warning("this node should have peers and has none, so posts stay here; run `dayfly doctor`")

    def write(self, what: str, link: Link, **more: object) -> None:
        if not self._logged.allows(trio.current_time(), key=object()):  # only the total is limited
            self._unlogged += 1
            return
        if self._unlogged:
            more["unlogged"], self._unlogged = self._unlogged, 0
        _log.info(what, peer=link.peer.hex()[:8], name=link.hello.name, **more)
