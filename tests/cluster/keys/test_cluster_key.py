"""The text of a cluster key, and the values derived from it. No error shows a key."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cluster.keys.cluster_key import (
    CLUSTER_KEYS_MAX,
    KEY_PREFIX,
    SECRET_BYTES,
    ClusterKey,
    KeyTextError,
    parse_cluster_keys,
)

secrets = st.binary(min_size=SECRET_BYTES, max_size=SECRET_BYTES)
GOOD = ClusterKey(bytes(range(32)))
TEXT = GOOD.line.removeprefix(KEY_PREFIX)


@pytest.mark.heavy
@given(st.lists(secrets, min_size=1, max_size=CLUSTER_KEYS_MAX, unique=True))
def test_keys_are_read_in_the_order_of_the_file(values: list[bytes]) -> None:
    """Comments and empty lines between the keys do not matter."""
    text = "# of the garden\n\n" + "".join(f"  {ClusterKey(v).line} \r\n\n# next\n" for v in values)
    assert [key.secret for key in parse_cluster_keys(text)] == values


@pytest.mark.parametrize(
    ("text", "complaint"),
    [
        ("", "no key found; to make one, type: dayfly keygen"),
        ("# a word\n\n", "no key found"),
        (f"\n{TEXT}", "line 2: a key begins with dayfly1:"),
        (f"dayfly2:{TEXT}", "line 1: a key begins with dayfly1:"),
        (f"{KEY_PREFIX}{TEXT[:-1]}", "line 1: the key has 42 characters after dayfly1:, not 43"),
        (f"{KEY_PREFIX}{TEXT}=", "line 1: the key has a character that is not allowed"),
        (f"{KEY_PREFIX}{TEXT[:-1]} ", "has 42 characters"),
        (f"{KEY_PREFIX}{TEXT[:20]} {TEXT[21:]}", "has a character that is not allowed"),
        (f"{KEY_PREFIX}{TEXT[:20]}é{TEXT[21:]}", "has a character that is not allowed"),
        (f"{KEY_PREFIX}{TEXT[:-1]}9", "line 1: the last character of the key is wrong"),
        (f"{GOOD.line}\n#\n{GOOD.line}", "line 3: the same key as in line 1; remove one"),
        (
            "\n".join(ClusterKey(bytes([i]) * 32).line for i in range(CLUSTER_KEYS_MAX + 1)),
            "found 9 keys, but at most 8 are allowed; remove old ones",
        ),
    ],
)
def test_a_bad_text_is_refused_with_its_line_and_the_fix(text: str, complaint: str) -> None:
    """The error names the line and does not show the key."""
    with pytest.raises(KeyTextError) as caught:
        parse_cluster_keys(text)
    assert complaint in str(caught.value)
    assert TEXT[:8] not in str(caught.value)


@given(st.text(max_size=200))
def test_any_other_text_raises_a_key_text_error(text: str) -> None:
    try:
        found = parse_cluster_keys(f"{GOOD.line}\n{text}")
    except KeyTextError:
        return
    assert found[0] == GOOD


def test_a_key_shows_its_fingerprint_and_never_itself() -> None:
    """Logs and tracebacks print it like this."""
    assert TEXT not in repr(GOOD)
    assert str(GOOD.secret) not in repr(GOOD)
    assert len(GOOD.fingerprint) == 16
    assert GOOD.fingerprint not in GOOD.secret.hex()


def test_every_label_and_every_cluster_gives_another_value() -> None:
    """Nobody can compute one derived value from another."""
    derived = {GOOD.derive(label, cluster) for label in ("authority", "beacon") for cluster in ("a", "b")}
    derived |= {ClusterKey(b"x" * 32).derive("authority", "a"), GOOD.secret}
    assert len(derived) == 6


def test_the_derivation_is_the_published_one() -> None:
    """HKDF-SHA256 over the label and the cluster's name, made here from HMAC alone (RFC 5869)."""
    import hmac

    pseudorandom = hmac.digest(bytes(32), GOOD.secret, "sha256")
    assert GOOD.derive("beacon", "c") == hmac.digest(pseudorandom, b"dayfly1 beacon\0c\x01", "sha256")
