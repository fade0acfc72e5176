"""Client-side signing of records, retractions and file manifests.

Slow to import: commands load it only when they need it.
"""

import math
from collections.abc import Mapping
from pathlib import Path

from dayfly.client.arguments import plain_text
from dayfly.client.request import BadOption
from node.inputs.duration import duration_s
from node.settings.key_files import KeyFileError
from node.settings.signing_keys import read_signer
from validator import write_label


def stored_attributes(attributes: Mapping[str, str], ttl: str | int | None) -> dict[str, str]:
    """Return the attributes as a node stores them, with the TTL in whole seconds. Raises BadOption."""
    stored = {plain_text(name): plain_text(text) for name, text in dict(attributes).items()}
    try:
        if ttl is not None:
            stored["ttl"] = str(round(duration_s(str(plain_text(ttl)), math.inf)))
        write_label(stored)
    except ValueError as error:
        raise BadOption(str(error)) from None
    return stored


class KeyFileSigner:
    """Signs ids that begin with `prefix`. Raises BadOption if the key file cannot be used."""

    def __init__(self, key_file: Path) -> None:
        try:
            self._signer = read_signer(key_file)
        except (KeyFileError, ValueError) as error:
            raise BadOption(str(error)) from None
        self.prefix = self._signer.prefix

    def sign(self, id: str, text: str, attributes: Mapping[str, str]) -> str:
        """`attributes` come from `stored_attributes`. A retraction signs an empty text and no attributes."""
        return self._signer.sign(id, text, write_label(attributes))

    def sign_post(
        self, id: str, text: str, attributes: Mapping[str, str] | None = None, ttl: str | int | None = None
    ) -> str:
        """Sign the arguments of `Client.post`. Raises BadOption, also for another publisher's id."""
        if not id.startswith(self.prefix):
            raise BadOption(
                f"with this key, an id must begin with {self.prefix!r}, unlike {plain_text(id)!r}"
            )
        return self.sign(id, text, stored_attributes(attributes or {}, ttl))
