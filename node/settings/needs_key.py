"""When a node must not start without a cluster key.

Tokens guard only the client port. Without a key, any other node can link, copy every record and post. This is
a rule of the start, and not of `load`: `doctor` also reads the settings, without the key that a service adds.
"""

from collections.abc import Mapping, Sequence

from node.installation import in_debian_package, in_image
from node.settings.config import Config
from node.settings.exposure import is_local_only
from node.settings.sources import FILE_NAME, SHARED_FOLDER, ConfigError, SettingText, setting_label

# How to give a key, and how to do without one.
_FLAGS = ("--key-file FILE", "--open")
_VARIABLES = ("DAYFLY_KEY_FILE=FILE", "DAYFLY_OPEN=true")
_TOML = ('key_file = "FILE"', "open = true")
_KEYWORDS = ('key_file="FILE"', "open=True")


def check_key(
    config: Config, gathered: Mapping[str, Sequence[SettingText]], *, is_embedded: bool = False
) -> None:
    """Raise ConfigError if the node would be more open than its user has asked for."""
    if config.key_file or config.key or config.open:
        return
    is_local = is_local_only(config.peer)
    # On loopback, a password for posting still does its job for a proxy or an open client port.
    guards = ("private", "read_token") + (() if is_local else ("write_token", "auth_password"))
    if guard := next((key for key in guards if getattr(config, key)), None):
        source = gathered[guard][-1].source
        label = guard if is_embedded else setting_label(guard, source)
        cause = f"{label}: without a cluster key, any node can link with this one, and needs no token"
        if is_embedded:
            key, consent = _KEYWORDS
        elif label == source:
            key, consent = _FLAGS if source.startswith("--") else _VARIABLES
        elif in_debian_package() and source == str(SHARED_FOLDER / FILE_NAME):
            key, consent = _FLAGS  # The system service has a key, and would refuse `open` in its file.
        else:
            key, consent = _TOML
    elif in_image() and not (is_embedded or (config.is_demo and is_local)):
        cause = "this container has no cluster key, so whoever reaches it could read and post"
        key, consent = _VARIABLES
    else:
        return
    raise ConfigError(
        f"{cause}\n"
        f"To close the cluster: `dayfly init`, or {key} from `dayfly keygen` on every node.\n"
        "  A node with a new key cannot copy the records of the running cluster.\n"
        f"To stay open to other nodes, and keep the running cluster: {consent}"
    )
