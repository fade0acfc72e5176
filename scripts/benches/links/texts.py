"""Seeded texts of about 200 bytes."""

import base64
import json
import time
from collections.abc import Callable
from random import Random

Texts = Callable[[int], list[str]]

_PRODUCTS = ("coffee", "tea", "rye bread", "butter", "apples", "oat milk", "cheese", "soap", "rice", "eggs")
_FIRST_SALE_S = 1_800_000_000


def sales(count: int) -> list[str]:
    """Return JSON as from a till: the keys repeat, and the values vary."""
    rng = Random(count)
    return [json.dumps(_sale(number, rng)) for number in range(count)]


def noise(count: int, size: int = 200) -> list[str]:
    """Return random texts in Base85. No method can save more than a fifth of their bytes."""
    rng = Random(count)
    return [base64.b85encode(rng.randbytes(size)).decode()[:size] for _ in range(count)]


def _sale(number: int, rng: Random) -> dict[str, object]:
    sold = time.gmtime(_FIRST_SALE_S + 7 * number + rng.randrange(7))
    return {
        "till": rng.randint(1, 8),
        "receipt": 100_000 + number,
        "time": time.strftime("%Y-%m-%dT%H:%M:%SZ", sold),
        "product": rng.choice(_PRODUCTS),
        "sku": rng.randrange(10**7, 10**8),
        "quantity": rng.randint(1, 12),
        "price": rng.randrange(49, 9999) / 100,
        "payment": rng.choice(("card", "cash", "voucher", "phone")),
        "transaction": rng.randbytes(8).hex(),
    }
