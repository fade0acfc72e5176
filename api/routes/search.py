"""The rule by which a listing finds a phrase in records. The dashboard's search.js mirrors the loose one."""

import re
import unicodedata

import trio

from node.core import Sieve
from node.inputs.priority import PRIORITIES, priority_level
from validator import Record
from validator.series import WHOLE, name_of

# About 1 ms to search, with accented letters. A whole record of 1 MiB would take 17 ms.
PIECE_CHARS = 64 * 1024

_OTHER_SPACE = re.compile(r"[\xa0\u1680\u2000-\u200a\u202f\u205f\u3000]")
# Normalising sorts a run of combining marks in quadratic time. No word has that many (UAX #15 allows 30).
_MANY_MARKS = re.compile(r"([^\w\x00-\x7f]{32})")
# White space, and what JSON, Markdown and log lines put between words.
_SEPARATORS = re.compile(r'[\s"*,:=\[\]_`{|}]+')
_SHOWN_ATTRIBUTES = ("title", "tags", "click", "attach", "filename")
# The longest match that is found across two pieces. It is twice the longest phrase with each letter
# decomposed into four characters, which leaves room for separators.
_OVERLAP_CHARS = 2048

# A word that is found in a record lies within one of its fields. So it has no slash, at which a name joins
# the id and the label, and no separator.
_ASCII_WORD = re.compile(r"[a-z0-9.@-]+")
# Each further word costs SQLite time, and rules out few more records.
_SIEVE_WORDS_MAX = 4
# All other characters that folding turns into ASCII letters: ß, the Kelvin sign, ligatures and the like.
FOLDS_TO_ASCII = (
    "\xdf\u0130\u0149\u017f\u01f0\u1e96\u1e97\u1e98\u1e99\u1e9a\u1e9e\u212a"
    "\ufb00\ufb01\ufb02\ufb03\ufb04\ufb05\ufb06"
)


class Search:
    """A phrase that matches in any case, composed or decomposed, and with any kind of space.

    The plain search looks at id, title and text. The loose one looks at all that a row of the dashboard shows
    of a record, and takes each run of separators for one space: `order 4711` finds `{"order":4711}`.
    """

    def __init__(self, phrase: str, *, is_loose: bool) -> None:
        self._phrase = _folded(phrase, phrase)
        self._is_loose = is_loose
        self._text_of = _shown_text if is_loose else _plain_text
        self._spaced = _SEPARATORS.sub(" ", self._phrase)
        # Without words, the phrase must match as it is.
        self._words = set(self._spaced.split()) if is_loose else set()

    async def matches(self, record: Record) -> bool:
        """Return whether the record has the phrase. Only a long text lets other tasks run."""
        text = self._text_of(record)
        if len(text) <= PIECE_CHARS:
            return self._is_in(text)
        for start in range(0, len(text), PIECE_CHARS):
            if self._is_in(text[start : start + PIECE_CHARS + _OVERLAP_CHARS]):
                return True
            await trio.lowlevel.checkpoint()
        return False

    def sieve(self) -> Sieve | None:
        """Return a condition that every match meets, or None if the phrase has no ASCII word."""
        words = sorted(_ASCII_WORD.findall(self._phrase), key=len, reverse=True)[:_SIEVE_WORDS_MAX]
        if not words:
            return None
        used = set("".join(words))
        letters = "".join(letter for letter in FOLDS_TO_ASCII if not used.isdisjoint(letter.casefold()))
        label_parts: list[str] = []  # What the loose search finds there is spelled differently in the label.
        if self._is_loose:
            label_parts.append(f"series: {WHOLE}")
            if any(word in priority for word in words for priority in PRIORITIES):
                label_parts.append("priority: ")
        return Sieve(tuple(words), letters, tuple(label_parts))

    def _is_in(self, text: str) -> bool:
        text = _folded(text, self._phrase)
        if not self._words:
            return self._phrase in text
        # Replacing the separators is slow, and most texts lack one of the words.
        return all(word in text for word in self._words) and self._spaced in _SEPARATORS.sub(" ", text)


def _plain_text(record: Record) -> str:
    title = record.attributes.get("title", "") if record.label else ""
    return f"{record.id}\n{title}\n{record.raw}"


def _shown_text(record: Record) -> str:
    """Return the parts between line breaks, so that a separator at an end of the phrase matches there too."""
    parts = [name_of(record)]
    if record.label:
        attributes = record.attributes
        priority = attributes.get("priority", "")
        level = priority_level(priority)
        parts.append(PRIORITIES[level - 1] if level else priority)
        parts += [attributes[name] for name in _SHOWN_ATTRIBUTES if name in attributes]
    return "\n".join(("", *parts, record.raw, ""))


def _folded(text: str, search: str) -> str:
    """Fold as much as `search` can tell apart. To compose `PIECE_CHARS` of decomposed text takes 15 ms."""
    text = text.casefold()
    if text.isascii():
        return text
    if not search.isascii() and not unicodedata.is_normalized("NFC", text):
        text = "".join(unicodedata.normalize("NFC", piece) for piece in _MANY_MARKS.split(text))
    return text if search.isalnum() else _OTHER_SPACE.sub(" ", text)
