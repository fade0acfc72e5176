"""The examples of `docs/checks.md` and `docs/check-recipes.md` work from the top.

The node is one that `dayfly init` has closed. Only addresses and paths are replaced.
`sudo` and `ssh` are small scripts.
"""

import re
import shutil
import subprocess

import pytest

from tests.docs.pages import closed_cluster, following
from tests.foreign import need
from tests.processes import ROOT, free_port

pytestmark = pytest.mark.heavy

RECIPES = (ROOT / "docs" / "check-recipes.md").read_text()
SERVICE, TIMER, STOP_POST = re.findall(r"^```ini\n(.*?)^```", RECIPES, re.MULTILINE | re.DOTALL)


def service_as_a_command(machine, first_port):
    """Return the service's command with its variables, for a user who has no set-up."""
    service = SERVICE.replace("/etc/backup", str(machine.home / "etc"))
    service = service.replace("localhost:8080", f"localhost:{first_port}")
    service = service.replace("nas.local:8080", f"127.0.0.1:{machine.port}")
    service = service.replace("/usr/local/bin/", "")
    variables = " ".join(re.findall("Environment=(.*)", service))
    (command,) = re.findall("ExecStart=(.*)", service)
    return f"env -u XDG_CONFIG_HOME -u XDG_DATA_HOME -u XDG_STATE_HOME HOME=~/root {variables} {command}"


def test_the_page(tmp_path):
    places = {
        "/usr/local/bin/": "",
        "/etc/backup": str(tmp_path / "pi" / "etc"),
        "/sys/class/thermal/thermal_zone0/": "",
    }
    with (
        closed_cluster(tmp_path, "pi") as (pi,),
        following("docs/checks.md", pi, places) as page,
        following("docs/check-recipes.md", pi, places) as recipes,
    ):
        (pi.home / "temp").write_text("41000\n")
        pi.add_program("sudo", '"$@"')
        pi.add_program("ssh", 'shift; "$@"')
        pi.add_program("backup", "true")
        (pi.home / "site").mkdir()
        (pi.home / "site" / "build").symlink_to(shutil.which("true"))
        client = pi.client()

        def check(name):
            return next((row.check for row in client.series(prefix=name, waiting=True)), None)

        assert "no backup" in page.run("'no backup'")
        page.run("-- backup")
        assert check("backups/nightly").cron == "30 2 * * *"
        assert check("site/build").state == "up"
        assert check("site/build").keep_output

        (pi.home / "poll.sh").symlink_to(shutil.which("true"))
        page.run("--failures 3")
        assert check("home/weather").failures == 3
        (pi.home / "phone.url").write_text(f"http://127.0.0.1:{free_port()}/")
        pi.type("chmod 600 phone.url; dayfly notify add phone file:phone.url --no-test")
        script = recipes.take("--if-missing")
        pi.type(script)
        assert pi.type(script).count('"result":"unchanged"') == 2
        assert len((pi.home / "gateway.token").read_text().split()) == 1
        pi.add_program("scrub", "true")
        recipes.run("-- scrub")
        assert len(check("nas/scrub").results) == 1

        page.run("reports/weekdays")
        assert check("reports/weekdays").tz == "Europe/Berlin"
        assert check("db/weekly").remind_ms == 4 * 3_600_000
        assert page.run("/v1/ping/") == "OKOK"
        assert check("backups/nightly").state == "failed"

        recipes.run("sudo mkdir")
        for first_port in (pi.port, free_port()):
            client.retract_series("backups/nightly")
            assert pi.type(service_as_a_command(pi, first_port)) == ""
            assert check("backups/nightly").state == "up"

        recipes.run("cat temp")
        assert client.newest("sensors/cpu").raw == "41 °C"
        assert len(check("sensors/cpu").results) == 2

        pause, resume = page.take("dayfly pause").splitlines()
        pi.type(pause)
        assert check("backups/nightly").state == "paused"
        pi.type(resume)
        assert check("backups/nightly").state == "up"
        page.run("dayfly retract")
        assert check("db/weekly") is None

        assert recipes.run("import Client") == "garden/mower paused\ngarden/pump up\n"


def test_systemd_accepts_the_units(tmp_path):
    need("systemd-analyze")
    service = SERVICE.replace("/usr/local/bin/dayfly", "/bin/true") + STOP_POST
    (tmp_path / "backup.service").write_text(service)
    (tmp_path / "backup.timer").write_text(TIMER)
    checked = subprocess.run(
        ["systemd-analyze", "verify", *tmp_path.glob("backup.*")], capture_output=True, text=True
    )
    assert checked.returncode == 0
    assert "backup." not in checked.stderr
