"""The examples of the pages that install, upgrade and remove a service work from the top.

- `pipx` needs a package index. Its stand-in links or unlinks the command of the fixture `installed`.
- `git` has a stand-in that does nothing. `tests/releases/test_upgrade.py` changes the release for real.
- `service install` finds stand-ins for systemd, which start the real unit.
- zsh and fish are not run. `tests/dayfly/cli/test_completion.py` presses Tab in bash.
"""

import json
import re
import shlex
import sys
from contextlib import contextmanager

import pytest

from tests.docs.pages import Machine, following
from tests.processes import ROOT, wait_until

pytestmark = pytest.mark.heavy

STAND_IN = ROOT / "tests/dayfly/cli/service/service_stand_in.py"


@contextmanager
def without_dayfly(home, installed):
    """Provide a machine on which `pipx install` brings the command, and stop its service at the end."""
    machine = Machine(home)
    command = home / "bin/dayfly"
    command.unlink()
    machine.environment["PYTHONPATH"] = ""
    machine.add_program(
        "pipx",
        f"case $1 in uninstall) rm {command};; *install) ln -sf {installed.programs}/dayfly {command};; esac",
    )
    machine.add_program("git", "true")
    for tool in ("systemctl", "journalctl", "loginctl"):
        machine.add_program(tool, f'exec {shlex.join([sys.executable, "-I", str(STAND_IN), tool])} "$@"')
    try:
        yield machine
    finally:
        machine.type("systemctl --user stop dayfly.service")


def set_up(machine, command="dayfly init"):
    """Type `init` or `join` with free ports, and keep the node off the network."""
    machine.type(f"{command} {machine.options}")
    settings = machine.home / ".config/dayfly/dayfly.toml"
    if "multicast" not in settings.read_text():  # `join` passes the setting on.
        settings.write_text(f'{settings.read_text()}\nmulticast = "off"\n')


def test_install_then_upgrade(installed, tmp_path):
    with without_dayfly(tmp_path / "nas", installed) as nas:
        with following("docs/install.md", nas) as page:
            assert page.run("dayfly --version").startswith("dayfly")
            set_up(nas)
            assert "nas runs at" in page.run("dayfly service install")
            nas.type("dayfly service status", code=4)
            page.run("bash_source")
            for shell, word in (("zsh", "compdef"), ("fish", "complete")):
                (inner,) = re.findall(r"_DAYFLY_COMPLETE=\w+ dayfly", page.take(f"{shell}_source"))
                assert word in nas.type(inner)

        with following("docs/upgrade.md", nas) as page:
            page.run("git pull")
            nas.type("dayfly post --id kept hello")
            page.run("PIPX_DEFAULT_PYTHON")
            page.run("pipx reinstall")
            page.run("git checkout")
            assert nas.type("dayfly get kept") == "hello"
            page.run("pipx uninstall")
        nas.type("systemctl --user is-active dayfly.service", code=3)
        assert not (nas.home / "bin/dayfly").exists()
        assert (nas.home / ".config/dayfly/dayfly.toml").exists()


def test_networks(installed, tmp_path):
    """`tests/hosts` has real NAT between the two."""
    with (
        without_dayfly(tmp_path / "server", installed) as server,
        without_dayfly(tmp_path / "home", installed) as home,
    ):
        for machine in (server, home):
            machine.type("pipx install .")
        places = {"server.example.org:7946": server.peer}
        with following("docs/deploy/networks.md", server, places) as page:
            init, *rest = page.take("dayfly init").splitlines()
            set_up(server, init)
            secret = server.type("\n".join(rest)).strip().rpartition("/")[2]
            join, install = page.take("dayfly join").splitlines()
            set_up(home, join.replace("SECRET", secret))
            home.type(install)
        wait_until(lambda: '"up"' in home.type("dayfly peers"), "the home has a link")
        assert json.loads(home.type("dayfly post --wait 2 --timeout 60s hello"))["reach"]["ok"] == 2
