"""Choose small files that one peer is asked for at once, so that they share a round trip and a sync."""

from typing import Final

from cluster.files.availability import FETCHING, Availability

# Up to this size, a file is *small*.
SMALL_BYTES_MAX: Final = 256 * 1024

# A peer decodes 256 frames at a time (`FRAMES_MAX`), so it takes all requests of a batch in one step.
BATCH_FILES_MAX: Final = 250

# A batch ends with the file that reaches this size. Nothing else is asked of the peer meanwhile.
BATCH_BYTES: Final = 2 * 1024 * 1024


class Batches:
    """For each peer, the small files that it offers and this node lacks, in the order of their arrival.

    Entries may be outdated; `take` drops those. A file whose request fails must be noted again.
    """

    def __init__(self) -> None:
        self._offers: dict[bytes, dict[Availability, None]] = {}

    def note(self, file: Availability) -> None:
        for peer, held in file.peers.items():
            if held.bits:
                self._offers.setdefault(peer, {})[file] = None

    def drop(self, file: Availability) -> None:
        for peer in file.peers:
            self._offers.get(peer, {}).pop(file, None)

    def link_down(self, peer: bytes) -> None:
        self._offers.pop(peer, None)

    def is_due(self, peer: bytes) -> bool:
        """Return whether the peer offers enough small files for a batch.

        A single file is fetched like a large one.
        """
        return len(self._offers.get(peer, ())) > 1

    def take(self, peer: bytes, asked: set[Availability]) -> list[Availability]:
        """Return the next batch for a peer, without the files that others are `asked` for."""
        offers = self._offers[peer]
        batch: list[Availability] = []
        seen: list[Availability] = []
        size = 0
        for file in offers:
            seen.append(file)
            if file not in asked and file.state == FETCHING and file.peers[peer].bits & file.missing:
                batch.append(file)
                size += file.small_bytes or 0
                if len(batch) == BATCH_FILES_MAX or size >= BATCH_BYTES:
                    break
        for file in seen:
            del offers[file]
        return batch
