"""Who may use a node, as it tells its peers."""

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class NodeAccess:
    """Whether clients without credentials may read and post. Anonymous entries of the table do not count."""

    anyone_reads: bool = True
    anyone_posts: bool = True

    @property
    def is_open(self) -> bool:
        return self.anyone_reads or self.anyone_posts
