"""Follow a page of the manual as its reader would: type each example, from the top, on a real node.

An example is a fenced block of `sh`, `console`, `crontab` or `python`. A test names only the examples whose
result it checks, and those in between are typed on the way:

    with following("docs/values.md", machine) as page:
        assert "22" in page.run("dayfly get home/temp")
"""

import io
import re
import shlex
import subprocess
import textwrap
from contextlib import ExitStack, chdir, contextmanager, redirect_stdout
from typing import NamedTuple

from dayfly import Client
from tests.dayfly.commands import COMMAND, ENVIRONMENT
from tests.foreign import need
from tests.processes import ROOT, free_port, wait_until
from tests.programs import running


class Example(NamedTuple):
    language: str
    code: str


def examples(text):
    """Return the examples of a page in their order, without prompts, output or the times of a crontab."""
    found = []
    for _, language, code in re.findall(r"^( *)```(\w*)\n(.*?)^\1```", text, re.MULTILINE | re.DOTALL):
        code = textwrap.dedent(code)
        if language == "console":
            found.append(Example("sh", "".join(re.findall(r"^\$ (.*\n)", code, re.MULTILINE))))
        elif language == "crontab":
            found.append(Example("sh", re.sub(r"^[\d*]\S* (\S+ +){4}", "", code, flags=re.MULTILINE)))
        elif language in ("sh", "python"):
            found.append(Example(language, code))
    return found


class Machine:
    """A home folder, a shell that keeps its variables, and a node on loopback."""

    def __init__(self, home):
        self.home = home
        self.port = free_port()
        self.url = f"http://127.0.0.1:{self.port}"
        self.peer = f"127.0.0.1:{free_port()}"
        self.options = f"--name {home.name} --http 127.0.0.1:{self.port} --peer {self.peer}"
        self.environment = {
            "HOME": str(home),
            "XDG_CONFIG_HOME": str(home / ".config"),
            "XDG_DATA_HOME": str(home / ".local/share"),
            "XDG_STATE_HOME": str(home / ".local/state"),
            "PATH": f"{home / 'bin'}:{ENVIRONMENT['PATH']}",
        }
        self.node = ExitStack()
        (home / "bin").mkdir(parents=True)
        (home / ".variables").touch()
        self.add_program("dayfly", f'exec {shlex.join(COMMAND)} "$@"')

    def add_program(self, name, line):
        """Put a script of one line on the `PATH`, to stand in for a program."""
        (self.home / "bin" / name).write_text(f"#!/bin/sh\n{line}\n")
        (self.home / "bin" / name).chmod(0o755)

    def type(self, lines, code=0):
        """Run lines until one fails, check the exit code, and return standard output."""
        script = f". ~/.variables; set -a\n{lines}\nexport -p > ~/.variables"
        done = subprocess.run(
            ["bash", "-e", "-o", "pipefail", "-c", script],
            env=ENVIRONMENT | self.environment,
            cwd=self.home,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=120,
        )
        assert done.returncode == code, f"{lines}\n{done.stdout}{done.stderr}"
        return done.stdout

    def in_background(self, lines):
        """Return a context in which lines run that do not end by themselves."""
        return running("bash", "-c", f"cd; . ~/.variables\n{lines}", **self.environment)

    def start(self):
        """Start the node that `dayfly.toml` describes, and wait until it is ready."""
        need("curl")
        self.node.enter_context(
            running(*COMMAND, "up", "--multicast", "off", port=self.port, **self.environment)
        )
        wait_until(lambda: self.type(f"curl -s {self.url}/readyz") == "ready\n", "the node is ready")

    def kill(self):
        self.node.close()

    def restart_with(self, setting):
        """Add a line to `dayfly.toml`, and start the node again."""
        self.kill()
        with (self.home / ".config/dayfly/dayfly.toml").open("a") as file:
            file.write(f"{setting}\n")
        self.start()

    def client(self):
        """Return a client with a new token that may do everything to records."""
        token = self.type("dayfly token add test --read '*' --post '*' --retract '*'").strip()
        return Client(self.url, token=token)


@contextmanager
def closed_cluster(folder, *names):
    """Provide a running machine for each name. The first has run `init`, and the others `join`."""
    machines = [Machine(folder / name) for name in names]
    with ExitStack() as stack:
        for machine in machines:
            stack.callback(machine.kill)
            first = "dayfly init" if machine is machines[0] else machines[0].type("dayfly invite").strip()
            machine.type(f"{first} {machine.options} --down-after 30s")
            machine.start()
        yield machines


@contextmanager
def open_cluster(folder, *names):
    """Provide a running machine for each name, without a key or tokens, as in the README."""
    machines = [Machine(folder / name) for name in names]
    with ExitStack() as stack:
        for machine in machines:
            stack.callback(machine.kill)
            (machine.home / ".config/dayfly").mkdir(parents=True)
            settings = f'http = "127.0.0.1:{machine.port}"\npeer = "{machine.peer}"\n'
            if machine is not machines[0]:
                settings += f'join = "{machines[0].peer}"'
            machine.restart_with(settings)
        yield machines


class Page:
    """The examples of a page that have not been typed yet."""

    def __init__(self, text, machine):
        self.machine = machine
        self.left = examples(text)
        self.python_names = {}

    def take(self, fragment):
        """Type the examples before the next one that contains `fragment`, and return that one's code.

        The caller types it, for example on another machine or in the background.
        """
        assert any(fragment in example.code for example in self.left), f"no example with {fragment!r} is left"
        while fragment not in self.left[0].code:
            self._type(self.left.pop(0))
        return self.left.pop(0).code

    def run(self, fragment):
        """Type the examples up to the next one that contains `fragment`, and return what that one prints."""
        assert any(fragment in example.code for example in self.left), f"no example with {fragment!r} is left"
        while True:
            example = self.left.pop(0)
            printed = self._type(example)
            if fragment in example.code:
                return printed

    def finish(self):
        while self.left:
            self._type(self.left.pop(0))

    def _type(self, example):
        for host in re.findall(r"https?://(?:[^\s/]*@)?([\w.-]+)", example.code):
            assert host in ("127.0.0.1", "localhost"), f"the test must replace {host}"
        if example.language == "sh":
            return self.machine.type(example.code)
        with chdir(self.machine.home), redirect_stdout(io.StringIO()) as printed:
            exec(example.code, self.python_names)  # noqa: S102 - the code is the page's
        return printed.getvalue()


@contextmanager
def following(path, machine, replaced=None):
    """Provide a page to follow on a machine, and type its remaining examples at the end.

    The port 8080 becomes the machine's, and each key of `replaced` becomes its value.
    """
    places = (replaced or {}) | {":8080": f":{machine.port}"}
    text = re.sub("|".join(map(re.escape, places)), lambda found: places[found[0]], (ROOT / path).read_text())
    page = Page(text, machine)
    yield page
    page.finish()
