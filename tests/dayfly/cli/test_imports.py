"""A command loads only what it needs, because people wait for every module."""

import re
import subprocess

import pytest

from tests.dayfly.commands import COMMAND, ENVIRONMENT, answering
from tests.every_command import COMMANDS

NOBODY = ("--node", "http://127.0.0.1:1")
ANYWHERE = ("--http", "127.0.0.1:0", "--peer", "127.0.0.1:0", "--no-multicast")


def loaded(*arguments: str, code: int = 0) -> set[str]:
    """Run a command that ends with `code`. Returns the modules that it imports."""
    python, *module = COMMAND
    done = subprocess.run(
        [python, "-v", *module, *arguments],
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        cwd="/",
        env=ENVIRONMENT,
        timeout=60,
        check=False,
    )
    assert done.returncode == code, done.stderr
    return set(re.findall(r"^import '([a-z][\w.]*)' #", done.stderr, re.MULTILINE))


@pytest.mark.parametrize(
    ("arguments", "code"),
    [
        (("--help",), 0),
        (("watch", "--help"), 0),
        (("keygen", "--help"), 0),
        (("post", "hello", *NOBODY), 3),
        (("list", *NOBODY), 3),
        (("peers", *NOBODY), 3),
    ],
)
@pytest.mark.heavy
def test_a_command_that_needs_no_node_does_not_load_one(arguments: tuple[str, ...], code: int) -> None:
    """Client commands do not import the server, because this would take three times as long."""
    packages = loaded(*arguments, code=code)
    assert {"click", "cluster", "node"} <= packages
    assert not packages & {"api", "cryptography", "quart", "rich", "storage", "structlog", "trio"}
    assert not packages & {"cronsim", "tzdata", "tzlocal"}


@pytest.mark.heavy
def test_post_loads_neither_the_server_nor_another_command() -> None:
    """Cron runs it on small machines, where the imports are most of its cost."""
    with answering(b"") as url:
        modules = loaded("post", "hello", "--node", url, code=3)
    homes = {command.callback.__module__ for command in COMMANDS.values()}
    assert modules & homes == {"dayfly.cli.post.posting"}  # `set` is a form of `post`
    assert not modules & {"api", "eventbus", "node.node", "node.settings.config", "quart", "storage", "trio"}
    assert not modules & {
        "dayfly.client.checks",
        "dayfly.client.progress",
        "node.apps",
        "node.schema.files",
        "validator.manifest",
    }


def test_the_garbage_collector_is_on_while_a_command_runs() -> None:
    """It is off during the imports, but `watch` and `inbox` run for months."""
    program = (
        "import gc, dayfly.__main__, dayfly.cli.main as root;"
        "root.cli.main = lambda *_, **__: print(gc.isenabled());"
        "dayfly.__main__.main()"
    )
    assert (
        subprocess.check_output([COMMAND[0], "-c", program], env=ENVIRONMENT, timeout=60).strip() == b"True"
    )


def test_a_health_check_loads_next_to_nothing() -> None:
    """Orchestrators run `dayfly health` every few seconds on every node, so it must cost little CPU time."""
    packages = loaded("health", "--http", "127.0.0.1:1", code=3)
    assert {"cluster", "node", "socket"} <= packages
    assert not packages & {"api", "eventbus", "storage", "validator"}
    assert not packages & {"click", "cryptography", "http", "msgspec", "ssl", "structlog", "tomllib", "trio"}
    # Dataclasses and hashes would take as much time as all our own code.
    assert not packages & {"dataclasses", "hashlib", "inspect"}


@pytest.mark.heavy
def test_a_node_loads_no_client_command_and_no_optional_package() -> None:
    # Standard input has already ended, so the node stops after its start.
    packages = loaded("up", *ANYWHERE, "--parent-pipe", "0")
    assert {"quart", "structlog", "trio"} <= packages
    assert not packages & {"obstore", "paho", "apprise"}
    assert not packages & {"api.apps.redis", "dayfly.bridges"}
    commands = {"access", "doctor", "files", "folders", "post", "records", "series", "watch"}
    assert not packages & {"dayfly.demo", *(f"dayfly.cli.{name}" for name in commands)}
