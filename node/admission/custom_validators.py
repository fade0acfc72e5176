"""The validators that a program passes to `dayfly.run_node`.

They run after the built-in chain, and differ from it in two ways:

- They judge only what clients post. A rule such as "only JSON" must not silence an alarm or block a
  retraction.
- They never get a peer banned. An honest peer may hold records from before the validator was added, and a
  validator may fail on one node only.
"""

import inspect
import re
from collections import Counter
from collections.abc import Iterable
from typing import Final

from cluster.pacing import LogLimit
from eventbus.log import Logger
from node.admission.posts import is_hidden
from validator import ACCEPT, Outcome, Record, Validator, Verdict
from validator.label import CONTROL
from validator.special import is_judged_when_relayed

_log = Logger("dayfly.node")

# The names are a part of the rules in a link's handshake, which may have 256 characters.
NAMES_CHARS_MAX: Final = 160
REASON_CHARS_MAX: Final = 1_000

_NAME: Final = re.compile(r"[A-Za-z0-9._:-]+")


class CustomValidators:
    """Runs a program's validators in order. Raises TypeError or ValueError if one of them is unusable.

    Attributes:
        names: sorted, because the order of the validators does not change which records pass.
    """

    def __init__(self, validators: Iterable[Validator] = ()) -> None:
        self._validators = tuple(validators)
        for validator in self._validators:
            _require_usable(validator)
        self.names = sorted(validator.name for validator in self._validators)
        if len("+".join(self.names)) > NAMES_CHARS_MAX:
            raise ValueError(f"validators: their names may have {NAMES_CHARS_MAX} characters together")
        self._failures = LogLimit()
        self._drop_lines = LogLimit()
        self._drops = Counter[str]()  # by validator, since its last line in the log

    def check_posted(self, record: Record, wall_ms: int) -> Verdict:
        """Judge a client's record, whatever its tags are. The outcome of a refusal is always IGNORE."""
        return self._check(record, wall_ms, is_relayed=False)

    def check_relayed(self, record: Record, wall_ms: int) -> Verdict:
        """Judge a peer's record, unless a node may have made it."""
        if not is_judged_when_relayed(record):
            return ACCEPT
        return self._check(record, wall_ms, is_relayed=True)

    def _check(self, record: Record, wall_ms: int, *, is_relayed: bool) -> Verdict:
        if is_hidden(record):
            return ACCEPT
        for validator in self._validators:
            if reason := self._objection(validator, record, wall_ms):
                if is_relayed:
                    self._log_drop(validator.name, record.id, wall_ms)
                # Clients retry or give up by the code, so a validator's own code is only part of the reason.
                return Verdict(Outcome.IGNORE, "invalid-record", _one_line(reason))
        return ACCEPT

    def _log_drop(self, name: str, id: str, wall_ms: int) -> None:
        """Warn once a minute. The reason is left out, because it may quote a text that is retracted later."""
        self._drops[name] += 1
        if self._drop_lines.allows(wall_ms / 1000, name):
            _log.warning(
                "a validator drops records that a peer has accepted; give all nodes the same rule",
                validator=name,
                id=id,
                refusals=self._drops.pop(name),
            )

    def _objection(self, validator: Validator, record: Record, wall_ms: int) -> str:
        """Return why this validator does not accept the record, or an empty text."""
        subject = f"the validator {validator.name}"
        try:
            verdict: object = validator.check(record, wall_ms)
        except Exception as error:
            if self._failures.allows(wall_ms / 1000):
                _log.exception("a validator failed", validator=validator.name, id=record.id)
            return f"{subject} failed on this record ({type(error).__name__}); the node's log has the details"
        if not isinstance(verdict, Verdict):
            return f"{subject} returned a {type(verdict).__name__}; it must return ACCEPT or a Verdict"
        if verdict.outcome is Outcome.ACCEPT:
            return ""
        code = f" ({verdict.code})" if verdict.code else ""
        return f"{subject} refuses the record{code}: {verdict.reason or 'it gives no reason'}"


def _require_usable(validator: object) -> None:
    if isinstance(validator, type):
        raise TypeError(f"validators: pass an instance, not the class: {validator.__name__}()")
    name, check = getattr(validator, "name", None), getattr(validator, "check", None)
    if not isinstance(name, str) or not callable(check):
        raise TypeError(f"validators: {validator!r} needs a `name` and a method `check(record, wall_ms)`")
    if inspect.iscoroutinefunction(check):
        raise TypeError(f"validators: `check` of {name!r} must not be async")
    if not _NAME.fullmatch(name):
        raise ValueError(f"validators: the name {name!r} must consist of ASCII letters, digits and . _ : -")


def _one_line(reason: str) -> str:
    """Make a reason fit for headers and for Redis's errors. It may quote the record."""
    return CONTROL.sub(" ", reason[:REASON_CHARS_MAX]).encode(errors="replace").decode()
