"""All settings. A row defines a flag, an environment variable and a key of `dayfly.toml`."""

import re
from collections.abc import Callable
from typing import Any, NamedTuple

from node.inputs.duration import duration_s
from node.settings import values
from node.settings.targets import parse_target

ENV_PREFIX = "DAYFLY_"


class Setting(NamedTuple):
    """A row of `SETTINGS`.

    Attributes:
        name: the flag without its dashes.
        default: as a user would write it.
        parse: raises ValueError.
        metavar: empty for a switch.
        many: repeatable; comma-separated in the environment.
        alias: a legacy environment variable.
        secret: no command may print the value.
        flag: False for a key, which other users could see in the process list.
    """

    name: str
    default: str
    parse: Callable[[str], Any]
    metavar: str
    help: str
    many: bool = False
    alias: str = ""
    secret: bool = False
    flag: bool = True

    def is_secret(self, text: str) -> bool:
        """A target's URL can hold a secret too. `file:PATH` is none."""
        has_login = self.parse is parse_target and re.search(r"@|^(?!s3:|gs:).*\?", text)
        return bool(text and (self.secret or has_login)) and not text.startswith("file:")

    @property
    def key(self) -> str:
        """The name in `dayfly.toml` and in `Config`."""
        return self.name.replace("-", "_")

    @property
    def env(self) -> str:
        return ENV_PREFIX + self.key.upper()

    @property
    def envs(self) -> tuple[str, ...]:
        """In order of precedence."""
        return (self.env, self.alias) if self.alias else (self.env,)


# Formatted by hand: two lines for each setting are easier to read than six.
# fmt: off
SETTINGS = (
    Setting("http", "127.0.0.1:8080", values.http_address, "HOST:PORT",
        "Address for clients. With --lan the default is [::]:8080, which takes IPv4 and IPv6."),
    Setting("peer", "127.0.0.1:0", values.peer_address, "HOST:PORT",
        "Address for other nodes. Port 0 means any free port; with --lan, 7946 if it is free."),
    Setting("redis", "", values.redis_address, "HOST:PORT",
        "Address where clients of Redis can publish and subscribe. A port alone is for this machine only."),
    Setting("join", "", values.join_address, "HOST:PORT",
        "Peer address of a node that is already in the cluster. Repeat the flag for more nodes.", many=True),
    Setting("join-timeout", "30s", duration_s, "DURATION",
        "How long a new node waits for an answer from a --join address before it is ready."),
    Setting("wait-if-refused", "false", values.flag, "",
        "Do not become ready while a node at a --join address refuses the link. This halts a bad rollout."),
    Setting("cluster", "dayfly", values.cluster, "NAME",
        "Name of the cluster. Only nodes with the same name connect to each other."),
    Setting("ttl", "24h", values.ttl_ms, "DURATION",
        "How long a record lives, at most 7d. Use the same value on every node."),
    Setting("sync-interval", "20s", values.sync_interval_s, "DURATION",
        "How often to compare records with a peer. This finds records that were lost on their way."),
    Setting("mesh-max", "64", values.mesh_max, "COUNT",
        "In a cluster of up to this many nodes, all connect to each other. Use the same value everywhere."),
    Setting("compression", "auto", values.choice("auto", "off"), "KIND",
        "auto compresses records on links that are not fast and local. off never does."),
    Setting("lan", "false", values.flag, "",
        "Listen on all network interfaces, and announce this node on the local network."),
    Setting("key-file", "", values.path, "FILE",
        "File with the cluster key. Nodes then encrypt their connections, and refuse nodes without the key."),
    Setting("key", "", values.keys, "KEY",
        "The cluster key itself, if you do not use a key file.", secret=True, flag=False),
    Setting("open", "false", values.flag, "",
        "Do not warn that other nodes can connect without a cluster key."),
    Setting("multicast", "239.255.77.77:7946", values.multicast_group, "GROUP:PORT",
        "Multicast group with which nodes find each other. off: use only --join."),
    Setting("name", "", values.name, "NAME",
        "Name of this node in logs and lists. By default, Dayfly chooses one; with --lan, the host's name."),
    Setting("public-url", "", values.public_url, "URL",
        "This node as clients see it behind a proxy or a published port, such as https://dayfly.example."),
    Setting("http-host", "", values.host_name, "NAME",
        "Host name that clients may use. IP addresses and localhost always work. "
        "Repeat the flag for more names.", many=True),
    Setting("http-origin", "", values.web_origin, "URL",
        "Address of a web site whose pages may use this node, such as https://page.example. "
        "Repeat the flag for more sites.", many=True),
    Setting("trusted-proxy", "", values.network, "ADDRESS",
        "IP address or network of a reverse proxy. Limits and logs then use its X-Forwarded-For, and nothing "
        "from it counts as local. Repeat the flag for more proxies.", many=True),
    Setting("http-cert", "", values.path, "FILE",
        "PEM file with a certificate and its chain. Clients then need HTTPS, unless --http-plain is set."),
    Setting("http-key", "", values.path, "FILE",
        "PEM file with the private key. Needed only if the file of --http-cert has no key."),
    Setting("http-plain", "false", values.flag, "",
        "With --http-cert, also speak plain HTTP on the same port, for programs that cannot trust it."),
    Setting("private", "false", values.flag, "",
        "Refuse every client without a token or password, for reading and for posting."),
    Setting("refuse-plain-tokens", "false", values.flag, "",
        "Refuse tokens, passwords and logins that come unencrypted from another machine."),
    Setting("auth-user", "", values.user, "NAME",
        "Only this user can post, with the password from --auth-password. "
        "Others can still read, unless --read-token is set.", alias="AUTH_USER"),
    Setting("auth-password", "", values.secret, "SECRET",
        "Password of --auth-user. "
        "To take it from a file, write file:PATH.", alias="AUTH_PASSWORD", secret=True),
    Setting("write-token", "", values.secret, "SECRET",
        "Clients need this token to post. It also allows reading. "
        "To take the token from a file, write file:PATH.", secret=True),
    Setting("read-token", "", values.secret, "SECRET",
        "Clients need this token to read. Clients that may post can also read. "
        "To take the token from a file, write file:PATH.", secret=True),
    Setting("tokens-file", "", values.path, "FILE",
        "Also accept the tokens in this file, on this node. `dayfly token hash` prints a line for it."),
    Setting("open-retract", "false", values.flag, "",
        "Let clients on other machines retract records, even if posting needs no password."),
    Setting("post-rate", "auto", values.post_rate, "COUNT",
        "Records per second that one client address may post. "
        "auto: 5000, and no limit for clients on this machine. off: no limit."),
    Setting("data-dir", "", values.path, "FOLDER",
        "Folder in which to save records. Without it, a node forgets its records when it stops."),
    Setting("down-after", "off", values.down_after_s, "DURATION",
        "Watch this machine: if it is missing this long, other watched machines post that it is down. "
        "At least 10s. It needs --data-dir."),
    Setting("member-id", "", values.name, "TEXT",
        "A fixed identity, so that the node stays the same member if its data directory is lost. "
        "Give each machine a different value. By default, a new data directory makes a new member."),
    Setting("forget-on-stop", "false", values.flag, "",
        "Leave the cluster for good at each clean stop, as if by `dayfly forget`. For autoscaling groups."),
    Setting("records-max", "1000000", values.positive, "COUNT",
        "Largest number of records on this node. A full node refuses new records."),
    Setting("bytes-max", "512MiB", values.bytes_max, "SIZE",
        "Largest total size of the texts of all records. A full node refuses new records."),
    Setting("record-memory", "64MiB", values.size_bytes, "SIZE",
        "Memory for the newest records. With a data directory, older records are read from the disk."),
    Setting("files", "auto", values.choice("auto", "all", "on-demand", "off"), "KIND",
        "Which files this node keeps: all, on-demand (those that clients ask for) or off. "
        "auto: all with --data-dir, otherwise on-demand."),
    Setting("files-max", "auto", values.files_max, "SIZE",
        "Largest total size of all files on this node. "
        "auto: a quarter of the free space but at most 16GiB, or 1GiB without --data-dir."),
    Setting("attachment-max", "15MiB", values.attachment_max, "SIZE",
        "Largest file that a client of ntfy can attach to a message. off: none."),
    Setting("file-rate", "off", values.file_rate, "SIZE",
        "How many bytes of files this node sends to other nodes in a second, such as 20MB. off: no limit."),
    Setting("target", "", parse_target, "URL",
        "Also send each uploaded file to this server: http://, tus+http://, s3:// or gs://. "
        "Repeat the flag for more servers.", many=True),
    Setting("downloads-max", "256", values.positive, "COUNT",
        "Largest number of files that clients can download at the same time."),
    Setting("encoders", "1", values.encoders, "COUNT",
        "How many videos this node encodes at the same time. 0: none.", alias="CONCURRENCY_WORKERS"),
    Setting("ffmpeg", "", values.path, "FILE",
        "Path of the program ffmpeg. By default, the one on PATH, or that of the extra [media]."),
    Setting("video-max", "4h", duration_s, "DURATION",
        "Longest video that is encoded. Use the same value on every node."),
    Setting("ntfy-upstream", "", values.upstream_url, "URL",
        "ntfy server that wakes iPhones, such as https://ntfy.sh. It gets no texts. Needs --public-url."),
    Setting("ntfy-upstream-token", "", values.sent_secret, "SECRET",
        "Access token for --ntfy-upstream. To take the token from a file, write file:PATH.", secret=True),
    Setting("ntfy-phone-url", "", values.public_url, "URL",
        "Server that iPhones subscribe to, if it is not this node's --public-url. "
        "Repeat the flag for more servers.", many=True),
    Setting("connections-max", "auto", values.positive_or_auto, "COUNT",
        "Largest number of HTTP connections. At most three quarters of them can wait for new records. "
        "auto: 14,000, with 512 for all other requests."),
    Setting("validator", "md5", values.choice("md5", "hmac-sha256", "ed25519"), "KIND",
        "How records are signed: md5, hmac-sha256 or ed25519. Use the same on every node."),
    Setting("validator-key-file", "", values.path, "FILE",
        "File with the keys for --validator hmac-sha256 or ed25519."),
    Setting("log-format", "auto", values.choice("auto", "text", "json"), "KIND",
        "Format of log lines: text or json. auto writes text on a terminal and JSON elsewhere."),
    Setting("log-level", "info", values.choice("debug", "info", "warning", "error"), "LEVEL",
        "Log only messages of this level and above: debug, info, warning or error."),
)
# fmt: on
