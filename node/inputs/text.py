"""Turn bytes into the text that their sender meant, or say why that cannot be done.

The first rule that applies decides:

1. A byte-order mark names the encoding, and is dropped.
2. A declared charset that UTF-8 cannot be told from (UTF-16, UTF-32, ISO-2022) is obeyed.
3. UTF-16 without a BOM is recognised by its zero bytes.
4. Valid UTF-8 is UTF-8, also under an 8-bit charset: many clients declare ISO-8859-1 by default.
5. Any other declared charset is obeyed.
6. What reads like a Western European text is Windows-1252, as Windows PowerShell 5.1 sends it. Everything
   else is refused, because a wrong guess would garble the text in silence.
"""

import codecs
import re

_MARKS = (
    (codecs.BOM_UTF32_LE, "utf-32-le"),  # begins with the BOM of UTF-16, so it comes first
    (codecs.BOM_UTF32_BE, "utf-32-be"),
    (codecs.BOM_UTF8, "utf-8"),
    (codecs.BOM_UTF16_LE, "utf-16-le"),
    (codecs.BOM_UTF16_BE, "utf-16-be"),
)
# As in the WHATWG Encoding Standard: senders use these names for the wider encoding.
_SUPERSETS = {"ascii": "cp1252", "iso8859-1": "cp1252", "gb2312": "gb18030", "gbk": "gb18030"}
_NO_CHARSETS = ("idna", "punycode", "raw-unicode-escape", "unicode-escape", "undefined", "charmap")
_SNIFFED_BYTES = 512
_PICTURES = (b"\x89PNG", b"\xff")  # also when cut off; JPEG begins with 0xFF, and no word does

_CHARSET = re.compile(r';\s*charset\s*=\s*["\']?([^\s;"\']{1,40})', re.IGNORECASE)
_CONTROL = re.compile(r"[\x00-\x06\x0e-\x19\x1c-\x1f]")  # logs have BEL to CR, and ESC
# Bytes that Windows-1252 lacks or hardly uses, a whole word outside ASCII, or a character of UTF-8.
_NOT_WESTERN = re.compile(
    rb"[\x81\x83\x88\x8d\x8f\x90\x98\x9d]|[\x80-\xff]{4}|[\xc2\xc3\xd0\xd1][\x80-\xbf]|\xe2[\x80-\xbf]{2}"
    rb"|\xf0\x9f|\xed[\xa0-\xbf][\x80-\xbf]|(?:[\xc2\xc3]|\xe2[\x80-\xbf])\Z"  # UTF-8 that was cut off
)
_NO_LETTERS = bytes(range(128)) + "\xa0«»".encode("cp1252")


class NotText(ValueError):
    """The message completes the sentence "the body ...", names the cause and the fix, and quotes no input."""

    def __init__(self, message: str, *, binary: bool = False) -> None:
        super().__init__(message)
        self.binary = binary  # no text in any encoding, such as a picture


def charset_of(content_type: str) -> str:
    match = _CHARSET.search(content_type) if ";" in content_type else None
    return match[1] if match else ""


def decode(data: bytes, charset: str = "", *, exact: bool = False) -> str:
    """Return the text in `data`. Raises NotText.

    Args:
        charset: what the sender declared, if anything.
        exact: the text must encode to the same bytes again, for example because it is signed.
    """
    if exact:
        return _strictly(data, "utf-8", "; it must arrive unchanged, so send it as UTF-8")
    # Nearly every post. A BOM, or the first character of unmarked UTF-16, has a byte outside this range.
    if not charset and len(data) > 1 and 8 < data[0] < 0xEF and data[1] > 8:
        try:
            return data.decode()
        except UnicodeDecodeError:
            pass
    encoding, mark_bytes = sniff(data, charset)
    if encoding:
        return _strictly(data[mark_bytes:], encoding)
    try:
        return data.decode()
    except UnicodeDecodeError as error:
        position = error.start
    if declared := _codec(charset):
        return _strictly(data, declared, ", as its charset says; correct the charset, or send UTF-8")
    head = data[: 8 * _SNIFFED_BYTES].decode("latin-1")
    if _CONTROL.search(head) or b"\0" in data or data.startswith(_PICTURES):
        raise NotText("is binary data and no text", binary=True)
    if charset:
        raise NotText(f"has the unknown charset {charset[:40]!r}; send UTF-8")
    if not _is_western(data):
        raise NotText(f"is not UTF-8 at byte {position}, and its encoding is unknown; convert it to UTF-8")
    return data.decode("cp1252")


def guess_warning(data: bytes, charset: str = "") -> str:
    """Return a warning if `decode` has accepted `data` only by rule 6, which binary data can pass too."""
    if charset or data.isascii() or sniff(data)[0]:
        return ""
    try:
        data.decode()
    except UnicodeDecodeError:
        return (
            "the text is not UTF-8, and was read as Windows-1252; if it is binary data, encode it as base64"
        )
    return ""


def sniff(head: bytes, charset: str = "") -> tuple[str, int]:
    """Return the encoding that rules 1 to 3 find for a text that begins so, or "", and the BOM's length."""
    for mark, encoding in _MARKS:
        if head.startswith(mark):
            return encoding, len(mark)
    declared = _codec(charset)
    unmarked = _unmarked_utf16(head[:_SNIFFED_BYTES])
    if declared == "utf-16":
        return unmarked or "utf-16-le", 0
    if declared == "utf-32":
        return "utf-32-be" if head.startswith(b"\0") else "utf-32-le", 0
    return declared if declared.startswith(("utf-16", "utf-32", "iso2022", "utf-7", "hz")) else unmarked, 0


def _codec(charset: str) -> str:
    """Return Python's name for a charset, or "" if it is none."""
    try:
        name = codecs.lookup(charset).name if charset else ""
        b" ".decode(name, "ignore")  # refuses codecs such as zlib
    except (LookupError, ValueError):
        return ""
    return "" if name in _NO_CHARSETS else _SUPERSETS.get(name, name)


def _unmarked_utf16(head: bytes) -> str:
    """Recognise Latin, Greek, Cyrillic, Hebrew and Arabic text, whose high bytes are control characters."""
    if len(head) < 4 or len(head) % 2:
        return ""
    for encoding, high in (("utf-16-le", head[1::2]), ("utf-16-be", head[::2])):
        # U+0100 and U+0200 look like small numbers, so Latin text must show some ASCII.
        mostly = high[0] < 7 and sum(byte < 7 for byte in high) >= 0.8 * len(high) and not set(high) <= {1, 2}
        if mostly and not _CONTROL.search(head.decode(encoding, "replace")):
            return encoding
    return ""


def _is_western(data: bytes) -> bool:
    high = len(data.translate(None, _NO_LETTERS))
    return not _NOT_WESTERN.search(data) and (high < 8 or high < 0.4 * len(data))


def _strictly(data: bytes, encoding: str, advice: str = "; it may be cut off or damaged") -> str:
    try:
        return data.decode(encoding)
    except UnicodeDecodeError as error:
        raise NotText(f"is not {encoding.upper()} at byte {error.start}{advice}") from None
