"""Make this machine a member that the cluster remembers."""

from hashlib import sha256
from pathlib import Path

from cluster.registry.machines import Enrolment
from eventbus.log import Logger
from node.data.saved_registry import read_member_id, write_member_id
from node.settings.config import Config

_log = Logger("dayfly.node")


def enrolment_of(config: Config, data_dir: Path | None, name: str, new_id: str) -> Enrolment | None:
    """Return what makes this node a member, and save a new id. Return None if it is no member.

    A machine that has been one stays one. A disk alone is not enough, because the container image always
    has one.
    """
    if data_dir is None:
        return None
    id = read_member_id(data_dir)
    if not id:
        if not (config.key or config.key_file or config.down_after_s):
            return None
        id = sha256(config.member_id.encode()).hexdigest()[:16] if config.member_id else new_id
        try:
            write_member_id(data_dir, id)
        except OSError as error:  # with an id that is not saved, each start would add a member
            _log.error(
                "cannot save this machine's id, so it is neither remembered nor watched; restart the node",
                error=error.strerror or str(error),
            )
            return None
    return Enrolment(id, name, round((config.down_after_s or 0) * 1000), config.forget_on_stop)
