"""Which recipients of one URL take a message. Only Apprise's process imports this module.

Apprise's plugins ask `is_delivered` before each recipient, and call `mark_delivered` after a success. Their
keys stand for the recipients here. A service that takes a batch in one request has one key for the batch.
For a mail the keys are the addresses, because its copies have none in Apprise.
"""

import smtplib
from collections.abc import Callable, Collection
from math import inf
from typing import Any

from node.apps.alerts.notify.refusals import refuses_mail_text

Json = dict[str, Any]
MailReplies = dict[str, tuple[int, bytes]]

# A recipient may take this much longer than the slowest one before it.
_SPARE_S = 1.0


class Tracker:
    """Leaves out the `skipped` recipients, and notes what becomes of the others.

    Attributes:
        is_delivered: somebody has the message, or a part of it.
        has_deferred: somebody was left out because of the deadline.
    """

    def __init__(self, skipped: Collection[str]) -> None:
        self.is_delivered = False
        self.has_deferred = False
        self._skipped = set(skipped)
        self._left_s: Callable[[], float] = lambda: inf
        self._left_at_begin_s = 0.0  # when the last recipient was begun
        self._slowest_s = 0.0  # the longest that a served recipient has taken
        self._is_split = False
        self._current: list[Any] = []  # the plugin's key for whom it is sending to, if any
        self._owed: dict[str, int] = {}  # how many pieces of the message each recipient lacks
        self._refused: dict[str, Json] = {}

    def outcome(self) -> Json:
        """Return the fields of `Recipients`."""
        owed = self._owed.copy()  # The timer's thread calls this too.
        lacking = {name for name, pieces in owed.items() if pieces}
        refused = lacking & self._refused.keys()
        return {"served": [*owed.keys() - lacking], "late": [*lacking - refused], "refused": [*refused]}

    def refusal(self) -> Json:
        """Return a failure that no retry would change, if there was one."""
        return self._refused.get(min(self.outcome()["refused"], default=""), {})

    def timeout_s(self, wanted_s: float) -> float:
        """Return a request's timeout, which ends near the deadline once somebody has the message."""
        if not self.is_delivered:
            return wanted_s
        return min(wanted_s, max(self._left_s(), _SPARE_S))

    def watch(self, service: Any, left_s: Callable[[], float], *, is_smtp: bool) -> None:
        """Once somebody has the message, no recipient is begun that is likely to outlast the deadline.

        `left_s` returns the time until then. So the process ends in time, and names all who lack the message.
        A request that is cut short may have arrived, and its retry would be a duplicate.
        """
        self._left_s = left_s
        self._is_split = service.overflow_mode == "split"
        if is_smtp:
            return
        is_delivered = service.is_delivered
        mark_delivered = service.mark_delivered

        def is_skipped(key: Any, per_message: bool = False) -> bool:
            if is_delivered(key, per_message):  # The URL has asked for Apprise's own retries.
                return True
            if per_message or not self._is_recipient(key):
                return False
            self._current = [key] if self._begin(repr(key)) else []
            return not self._current

        def mark(key: Any, per_message: bool = False) -> None:
            if not per_message:  # That is an extra, such as a picture.
                self.is_delivered |= type(key) is not object or not self._owed
                if self._is_recipient(key):
                    self._serve(repr(key))
            mark_delivered(key, per_message)

        service.is_delivered = is_skipped
        service.mark_delivered = mark

    def note_answer(self, failure: Json, *, is_temporary: bool) -> None:
        """Note an HTTP answer. Unless it is temporary, a recipient that then stays unserved was refused."""
        for key in self._current:
            self._note(repr(key), failure, is_temporary=is_temporary)

    def send_mail(
        self, addresses: list[str], send: Callable[[list[str]], MailReplies], failure_of: Callable[..., Json]
    ) -> MailReplies:
        """Call `send` with the addresses that are to get the mail. Return or raise what it does."""
        addresses = [address for address in addresses if self._begin(address)]
        if not addresses:
            return {}
        replies: MailReplies = {}
        try:
            replies = send(addresses)  # It raises unless some address has taken the mail.
        except smtplib.SMTPRecipientsRefused as error:
            replies = error.recipients
            raise
        except smtplib.SMTPDataError as error:
            text = error.smtp_error
            replies = dict.fromkeys(addresses, (error.smtp_code, text if isinstance(text, bytes) else b""))
            raise
        finally:
            for address, (code, text) in replies.items():
                is_final = refuses_mail_text(code, text.decode(errors="replace"))
                self._note(address, failure_of(code, text), is_temporary=not is_final)
        self.is_delivered = True
        for address in addresses:
            if address not in replies:
                self._serve(address)
        return replies

    def _is_recipient(self, key: Any) -> bool:
        """Apprise also has a bare object for the whole message, and tuples for the steps of one recipient."""
        is_step = isinstance(key, tuple) and any(current in key for current in self._current)
        return type(key) is not object and not is_step

    def _begin(self, name: str) -> bool:
        """Return whether the recipient is to get the message, or its next piece, now."""
        if name in self._skipped:
            return False
        # Without pieces, a second request is a further copy or a retry, and one success is enough.
        self._owed[name] = self._owed.get(name, 0) + 1 if self._is_split else self._owed.get(name, 1)
        self._left_at_begin_s = self._left_s()
        if self.is_delivered and self._left_at_begin_s < self._slowest_s + _SPARE_S:
            self.has_deferred = True
            return False
        return True

    def _serve(self, name: str) -> None:
        self._slowest_s = max(self._slowest_s, self._left_at_begin_s - self._left_s())
        self._owed[name] = max(self._owed.get(name, 1) - 1, 0)
        self._refused.pop(name, None)

    def _note(self, name: str, failure: Json, *, is_temporary: bool) -> None:
        if is_temporary:
            self._refused.pop(name, None)
        else:
            self._refused[name] = failure
