"""The validator protocols, and the chain that runs them."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from enum import Enum
from typing import Protocol, runtime_checkable

from validator.record import Record


class Outcome(Enum):
    """`ACCEPT`, `IGNORE` or `REJECT`, the three outcomes of libp2p's gossipsub."""

    ACCEPT = "accept"
    # Not stored, but the sender is not at fault: the record came too late, say.
    IGNORE = "ignore"
    # Not stored, and no honest node would have sent it.
    REJECT = "reject"


@dataclass(frozen=True, slots=True)
class Verdict:
    """A validator's answer.

    `code`, such as `bad-signature`, is stable across releases. `reason` is a sentence for people.
    """

    outcome: Outcome
    code: str = ""
    reason: str = ""


ACCEPT = Verdict(Outcome.ACCEPT)

# Signs (id, raw, label) for a client that sent no signature, or says why this node cannot.
Signer = Callable[[str, str, str], str | Verdict]


def cannot_sign(id: str, raw: str, label: str) -> Verdict:
    return Verdict(
        Outcome.REJECT,
        "unsigned",
        "signature is missing, and this node cannot sign records; sign the record before you post it",
    )


class Validator(Protocol):
    """A check that must give the same verdict on every node. Pass your own to `run_node`."""

    @property
    def name(self) -> str:
        """The validator's name. Two nodes link only if their validators have the same names."""
        ...

    def check(self, record: Record, wall_ms: int) -> Verdict:
        """Judge the record at Unix time `wall_ms`. A built-in validator never raises."""
        ...


@runtime_checkable
class ManyValidator(Validator, Protocol):
    """A validator with a fast path for batches."""

    def all_pass(self, records: Sequence[Record], wall_ms: int) -> bool:
        """Check many records at once, quickly.

        True means that `check` accepts every record. False proves nothing: call `check` for each.
        """
        ...


class SignatureValidator(Validator, Protocol):
    """The signature scheme that `--validator` chooses.

    The name of a keyed scheme includes a fingerprint of its keys, so nodes with different keys do not link.
    """

    def sign(self, id: str, raw: str, label: str = "") -> str | Verdict:
        """Return the signature of a record, as `Signer` describes. `check` must accept it."""
        ...


class ValidatorChain:
    """Runs validators in order, and stops at the first that does not accept.

    Attributes:
        after_signing: the chain for records whose signatures `sign` has just made. By default it is this one.
    """

    def __init__(
        self,
        validators: Sequence[Validator],
        sign: Signer = cannot_sign,
        after_signing: ValidatorChain | None = None,
    ) -> None:
        self.sign = sign
        self.after_signing = after_signing or self
        self._validators = tuple(validators)  # the fastest should come first
        self._checks = tuple(v.check for v in validators)
        self._all_pass = tuple(v.all_pass for v in validators if isinstance(v, ManyValidator))
        self._others = tuple(v.check for v in validators if not isinstance(v, ManyValidator))

    @property
    def name(self) -> str:
        """The names of all validators. Two nodes link only if this is equal."""
        return "+".join(v.name for v in self._validators)

    def check(self, record: Record, wall_ms: int) -> Verdict:
        return _first_failure(self._checks, record, wall_ms)

    def check_many(self, records: Sequence[Record], wall_ms: int) -> list[Verdict]:
        """Return one verdict for each record, in order."""
        # Nearly every batch is all good, and then takes 0.6 µs a record instead of 1.0 µs (MD5, measured).
        many = len(records) > 1  # `check` is twice as fast for one record
        if many and all(all_pass(records, wall_ms) for all_pass in self._all_pass):
            checks = self._others
        else:
            checks = self._checks
        if not checks:
            return [ACCEPT] * len(records)
        return [_first_failure(checks, record, wall_ms) for record in records]


def _first_failure(
    checks: Sequence[Callable[[Record, int], Verdict]], record: Record, wall_ms: int
) -> Verdict:
    for check in checks:
        verdict = check(record, wall_ms)
        if verdict is not ACCEPT and verdict.outcome is not Outcome.ACCEPT:
            return verdict
    return ACCEPT
