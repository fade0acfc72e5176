"""Which texts are numbers: `21.5`, `79%`, `7,9 °C`, `temp=48.3'C`. `numberIn` in plot.js mirrors this."""

import re
from typing import Final

_SPACE: Final = r"[ \t\r\n\u00a0\u202f\ufeff]{0,8}"
_UNIT: Final = r"((?:[A-Za-z%°'µμΩ℃℉€$£‰][A-Za-z%°Ω/²³]{0,7})?)"
# Each value is parsed when it is stored. This covers most numbers, in a quarter of the time of `_TEXT`.
_USUAL_TEXT: Final = re.compile(rf"(-?[0-9]{{1,30}}(?:\.[0-9]{{1,30}})?) ?{_UNIT}\n?")
# The label is that of `vcgencmd measure_temp`, or the heading of `df --output`. The bounds keep the result
# finite, and the cost independent of the text's length.
_TEXT: Final = re.compile(
    rf"{_SPACE}(?:(?:[A-Za-z_]{{1,16}}=|(?:I?Use%|Used|Avail)\n){_SPACE})?([-+\u2212]?)"
    r"((?:[0-9.,]|[ '\u00a0\u202f](?=[0-9])){1,61})([eE][-+]?[0-9]{1,2})?"
    rf"{_SPACE}{_UNIT}{_SPACE}"
)
# Each form has the whole part and the fraction. `1,234` has none, because it could be 1234 or 1.234.
_FORMS: Final = (
    re.compile(r"(?=\.?\d)(\d*)(?:\.(\d*))?"),
    re.compile(r"(?![1-9]\d{0,2},\d{3}$)(\d+),(\d+)"),
    re.compile(r"(?!\d+,\d+$)([1-9]\d{0,2}(?:,\d{3})+)(?:\.(\d+))?"),
    re.compile(r"([1-9]\d{0,2}(?:\.\d{3})+),(\d+)"),
    re.compile(r"([1-9]\d{0,2}(?:[ '\u00a0\u202f]\d{3})+)(?:[.,](\d+))?"),
)


def number_in(raw: str) -> tuple[float, str] | None:
    """Return the number and its unit, which may be empty; None if the text is anything else."""
    if usual := _USUAL_TEXT.fullmatch(raw):
        return float(usual[1]), usual[2]
    text = _TEXT.fullmatch(raw)
    if text is None:
        return None
    sign, digits, exponent, unit = text.groups("")
    for form in _FORMS:
        parts = form.fullmatch(digits)
        if parts is not None:
            whole = "".join(filter(str.isdigit, parts[1]))
            value = float(f"{whole}.{parts[2] or 0}{exponent}")
            if sign not in ("", "+"):
                value = -value
            return value, unit
    return None
