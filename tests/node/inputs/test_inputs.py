"""The four functions that read what people type and send."""

import codecs
import re
import unicodedata

import pytest
from hypothesis import assume, given, settings
from hypothesis import strategies as st

from node.inputs.duration import duration_s
from node.inputs.names import UNSAFE, display_key, join_names, plain, safe_name
from node.inputs.priority import PRIORITIES, priority_level, required_level
from node.inputs.text import NotText, charset_of, decode

MANY = settings(max_examples=200)
TEXTS = st.text(st.characters(codec="utf-8", min_codepoint=9, exclude_characters="\ufeff\ufffe"), min_size=1)
UNICODE = ["utf-8", "utf-16-le", "utf-16-be"]
LEGACY = ["cp1252", "cp1250", "cp1251", "iso-8859-15", "koi8-r", "gb18030"]


@MANY
@given(TEXTS, st.sampled_from(UNICODE), st.sampled_from(["", "iso-8859-1", "utf-8"]))
@pytest.mark.heavy
def test_a_mark_decides_the_encoding(text, encoding, charset):
    assert decode(f"\ufeff{text}".encode(encoding), charset) == text


@pytest.mark.heavy
@MANY
@given(TEXTS, st.sampled_from(UNICODE))
def test_a_declared_unicode_encoding_is_obeyed(text, encoding):
    assert decode(text.encode(encoding), encoding.upper().replace("16-", "16")) == text


@pytest.mark.heavy
@MANY
@given(TEXTS, st.sampled_from(["", "us-ascii", "ISO-8859-1", "latin1", "no-such-charset"]))
def test_utf8_stays_under_a_wrong_charset(text, charset):
    assert decode(text.encode(), charset) == text


@pytest.mark.heavy
@MANY
@given(st.lists(st.integers(32, 255), min_size=6).map(bytes), st.sampled_from(LEGACY))
def test_a_declared_legacy_charset_is_obeyed(data, charset):
    drawn = data.decode(charset, "ignore")  # `characters(codec=…)` would first try all of Unicode.
    sent = f"{drawn} \N{SECTION SIGN}".encode(charset, "ignore")
    assume(sent.decode(errors="ignore").encode() != sent and not sent.startswith((b"\xff\xfe", b"\xfe\xff")))
    assert decode(sent, charset) == sent.decode(charset)


@pytest.mark.heavy
@MANY
@given(st.binary(max_size=40), st.sampled_from(["", "utf-16", "zlib", "idna", "a\0", "iso-2022-kr"]))
def test_any_bytes_give_a_text_or_a_reason_and_signed_ones_never_change(data, charset):
    decode(data, charset, notes=[]).encode()
    for exact in (False, True):
        try:
            text = decode(data, charset, exact=exact)
        except NotText:
            continue
        assert not exact or text.encode() == data


@pytest.mark.parametrize(
    ("text", "encoding", "charset"),
    [
        ("20 €", "cp1252", "ISO-8859-1"),
        ("20 €", "utf-8", "us-ascii"),
        ("pełny", "cp1250", "windows-1250"),
        ("谢谢", "gbk", "gbk"),  # These bytes are valid UTF-8 too.
        ("Gruß…", "cp1252", "windows-1252"),  # So are these.
        ("Backup done", "utf-16-le", "utf-16"),
        ("完了", "iso-2022-jp", "ISO-2022-JP"),
        ("완료", "euc-kr", "EUC-KR"),
        ("完了", "shift_jis", "Shift_JIS"),
        ("abc\0def\0", "utf-8", ""),
        ("5\0\0\0\0\0", "utf-8", ""),
        ("\x02framed\x03", "utf-8", ""),
    ],
)
def test_texts_as_programs_send_them(text, encoding, charset):
    assert decode(text.encode(encoding), charset) == text


@pytest.mark.parametrize(
    ("data", "charset", "cause"),
    [
        (b"\x89PNG\r\n\x1a\n\0\0\0\rIHDR", "", "not UTF-8 at byte 0"),
        ("Dysk jest pełny".encode("cp1250"), "", "not UTF-8 at byte 12"),
        ("Größe".encode("cp1252"), "", "not UTF-8 at byte 2"),
        ("Tür zu, Tü".encode()[:-1], "", "not UTF-8 at byte 10"),
        (b"T\xfcr", "utf-8", "not UTF-8 at byte 1"),
        ("pełny".encode("cp1250"), "US-ASCII", "not UTF-8 at byte 2"),
        (b"T\x81r", "cp1250", "not cp1250 at byte 1"),
        (b"T\xfcr", "klingon", "charset 'klingon' is unknown"),
        (codecs.BOM_UTF16_LE + b"a\0b", "", "not UTF-16"),
        ("ok".encode("utf-16-le"), "", "without a byte-order mark"),
        ("Диск".encode("utf-16-be"), "", "without a byte-order mark"),
        ("ok".encode("utf-32"), "", "UTF-32"),
        ("ok".encode("utf-32-le"), "utf-32", "UTF-32"),
    ],
)
def test_what_would_be_garbled_is_refused_with_the_cause(data, charset, cause):
    with pytest.raises(NotText, match=cause):
        decode(data, charset)


def test_the_charset_of_a_content_type():
    assert charset_of('text/plain;format=flowed; Charset="UTF-16LE"') == "UTF-16LE"
    assert charset_of("text/plain") == ""


@pytest.mark.heavy
@MANY
@given(st.integers(0, 99), st.integers(0, 59), st.integers(0, 59_999), st.sampled_from(["", " "]))
def test_the_terms_of_a_duration_add_up(hours, minutes, ms, gap):
    seconds = pytest.approx(hours * 3600 + minutes * 60 + ms / 1000)
    assert duration_s(f"{hours}h{gap}{minutes}m{gap}{ms / 1000}s") == seconds
    assert duration_s(f"{hours} hours {minutes}{gap}min {ms}ms") == seconds


@pytest.mark.parametrize(
    ("text", "seconds"),
    [("90", 90), ("1.1h", 3960), (".5m", 30), ("24h0m0s", 86400), ("2 Days", 172800), ("1e3", 1000)],
)
def test_durations(text, seconds):
    assert duration_s(text) == seconds


@pytest.mark.parametrize("text", ["", "h", "-1s", "1h30", "1M", "1,5h", "nan", "1e999", "31d", "9" * 100_000])
def test_what_is_no_duration_is_refused_in_a_short_sentence(text):
    with pytest.raises(ValueError, match=r"not a duration|at most 30d") as refused:
        duration_s(text)
    assert len(str(refused.value)) < 120


@MANY
@given(st.integers(1, 5), st.sampled_from([str.lower, str.upper, str.title]), st.text(" ", max_size=2))
def test_a_priority_is_understood_by_name_and_number(level, case, gap):
    assert priority_level(gap + case(PRIORITIES[level - 1])) == priority_level(f"{level}{gap}") == level


@pytest.mark.parametrize(
    ("names", "most", "text"),
    [
        ("", 3, ""),
        ("a", 1, "a"),
        ("ab", 1, "a and 1 more"),
        ("ab", 3, "a and b"),
        ("abc", 3, "a, b and c"),
        ("abcde", 3, "a, b, c and 2 more"),
    ],
)
def test_names_are_joined_for_a_sentence(names, most, text):
    assert join_names(list(names), most) == text


def test_other_priorities():
    assert required_level("Urgent") == 5
    with pytest.raises(ValueError, match="'6' is not a priority"):
        required_level("6")


@pytest.mark.heavy
@MANY
@given(st.text(st.characters()))
def test_a_shown_name_finds_the_original(name):
    shown = plain(name)
    assert not UNSAFE.search(shown)
    assert display_key(shown) == display_key(unicodedata.normalize("NFD", name)) == display_key(name)


@pytest.mark.heavy
@MANY
@given(st.text(st.characters(), max_size=300))
def test_a_saved_name_stays_in_its_folder(name):
    saved = safe_name(name)
    assert 0 < len(saved.encode()) <= 255
    assert not UNSAFE.search(saved)
    assert not re.search(r"[/\\]|^[.-]", saved)


@pytest.mark.parametrize(
    "name", ["shot 10.32\u202fAM.png", "👨\u200d👩\u200d👧.png", "🫨new", "a\u200cb\u3000c"]
)
def test_ordinary_names_stay(name):
    assert plain(name) == safe_name(name) == name


def test_a_long_name_keeps_its_ending():
    assert safe_name("é" * 200 + ".pdf") == "é" * 125 + ".pdf"
