"""The examples of docs/deploy/systemd.md work from the top, on three servers with systemd."""

import os
import re
import shlex

import pytest

from tests.certificates import make_certificate
from tests.deploy.servers import servers, typed
from tests.docs.pages import Page
from tests.foreign import need
from tests.processes import ROOT
from tests.releases.wheels import COMMITS

pytestmark = [
    pytest.mark.release,
    pytest.mark.usefixtures("package_index"),
    pytest.mark.timeout(1800),
    pytest.mark.skipif(os.geteuid() != 0, reason="only root can boot a copy of this system"),
]

PAGE = (ROOT / "docs/deploy/systemd.md").read_text()
NAMES = ("first", "second", "third")

DESK = """
ssh() { host=$1; shift; ${!host} "cd; $*"; }
scp() { ssh "${2%:*}" "cat > ${2#*:}" < "$1"; }
"""
"""A variable with the name of each server holds the command that opens a shell there."""

PACKAGE = """
test "$(stat -c %a /etc/dayfly/cluster.key)" = 600
test -n "$(find /usr/lib/dayfly -name '*.pyc' -print -quit)"

# Folders with the names of packages must not matter.
mkdir -p /tmp/names/dayfly /tmp/names/node
cd /tmp/names
COMP_WORDS='dayfly do' COMP_CWORD=1 _DAYFLY_COMPLETE=bash_complete dayfly | grep doctor
bash -ec '. /usr/share/bash-completion/completions/dayfly; complete -p dayfly'
"""

START = "systemctl show --value -p InvocationID dayfly"
"""Prints another text after each start of the service."""


def check_services_of_a_user(server, example):
    """The page's lines work for an ordinary user, and so does each command for services."""
    server.type("systemctl stop dayfly; useradd --create-home anna; systemctl start systemd-logind")
    server.type("loginctl enable-linger anna; systemctl start user@$(id -u anna)")

    def anna(lines, code=0):
        session = "sudo -H -u anna env XDG_RUNTIME_DIR=/run/user/$(id -u anna)"
        return server.type(f"{session} bash -ec {shlex.quote(f'exec 2>&1; cd; {lines}')}", code)

    assert "add --force" in anna("dayfly init", code=1)
    assert "runs at https://127.0.0.1:8080, as a service" in anna(example)
    anna("echo hello > note.txt; dayfly send note.txt")
    anna("timeout 60 sh -c 'until grep -rq hello Inbox; do sleep 1; done'")
    assert "add --force" in server.type(f"{anna('dayfly invite').splitlines()[-1]} 2>&1", code=1)
    for which in ("--inbox", ""):
        anna(
            "; ".join(
                f"dayfly service {verb} {which}" for verb in ("restart", "stop", "start", "status", "remove")
            )
        )
    server.type("systemctl start dayfly")


def test_the_service_lives_its_whole_life(tmp_path):
    need("dpkg-deb", "pipx", "curl")
    with servers(tmp_path, *NAMES) as machines:
        first, second, third = machines
        page = Page(PAGE, first)
        desk = DESK + "".join(f"{name}='{each.shell}'\n" for name, each in zip(NAMES, machines, strict=True))
        desk += f"cd {tmp_path}\n"

        typed(desk + page.take("apt-get install").replace("./scripts", shlex.quote(f"{ROOT}/scripts")))
        first.type(PACKAGE)
        copy_key = page.take("cluster.key")
        typed(desk + copy_key + copy_key.replace("second", "third"))
        enable = page.take("enable --now")
        for machine in machines:
            machine.type(r"sed -i -E 's/^# (private|lan) /\1 /' /etc/dayfly/dayfly.toml")
            machine.type(enable)

        printed = page.run("alias dayfly-admin")
        assert "second" in printed
        assert "third" in printed
        assert "dayfly join " in printed
        (token,) = re.findall(r"^tk_\S+", printed, re.MULTILINE)
        post = "curl -s -o /dev/null -w '%{http_code}' -d done http://10.0.0.3:8080/backups"
        assert second.type(post) == "401"
        assert second.type(f"{post} -H 'Authorization: Bearer {token}'") == "200"

        # An upgrade restarts the node, and keeps its settings and key.
        before = third.type(START), third.type("cat /etc/dayfly/*")
        third.type("dpkg --install ~/dayfly.deb")
        assert third.type(START) != before[0]
        assert third.type("cat /etc/dayfly/*") == before[1]
        assert "done" in third.type("sudo -u dayfly env XDG_STATE_HOME=/run dayfly list")

        check_services_of_a_user(second, page.take("service install"))

        third.type("apt-get purge -y dayfly")
        assert third.type("find /etc /usr /var/lib -path '*dayfly*'") == ""
        third.type(page.take("pipx install"), online=True)
        third.type(f"{enable}dayfly health --ready")

        change, before = page.take("--print-config"), first.type(START)
        first.type("echo 'ttl = \"soon\"' >> /etc/dayfly/dayfly.toml")
        first.type(change, code=2)
        assert first.type(START) == before
        first.type(f"sed -i s/soon/24h/ /etc/dayfly/dayfly.toml\n{change}")
        assert first.type(START) != before
        assert not page.left

        certificate, key = (file.read_text() for file in make_certificate(tmp_path))
        first.write("/etc/dayfly/https.pem", certificate + key, 0o600)
        first.write(
            "/etc/systemd/system/dayfly.service.d/override.conf",
            re.findall("```ini\n(.*?)```", PAGE, re.DOTALL)[0],
        )
        first.type("systemctl daemon-reload; systemctl restart dayfly")
        assert first.type("curl -s --cacert /etc/dayfly/https.pem https://localhost:8080/readyz") == "ready\n"

        # The package's Python trusts what the system trusts.
        fetch = "from urllib.request import urlopen; urlopen('https://localhost:8080/readyz')"
        fetch = f'/usr/lib/dayfly/venv/bin/python -I -c "{fetch}" 2>&1'
        assert "CERTIFICATE_VERIFY_FAILED" in first.type(fetch, code=1)
        first.write("/usr/local/share/ca-certificates/own.crt", certificate)
        first.type(f"update-ca-certificates; {fetch}")


def test_an_upgrade_leaves_0_15_running_until_the_service_can_use_python(tmp_path):
    need("dpkg-deb")
    checkout, old = shlex.quote(str(ROOT)), tmp_path / "old"
    typed(f"mkdir {old}; git -C {checkout} archive {COMMITS['0.15.0']} | tar -C {old} -x")
    # As the changelog advises for 0.15.0.
    typed(f"sed -i 's/--require-hashes/--no-deps &/' {old}/scripts/deploy/debian/build")
    with servers(tmp_path, "nas") as (nas,):
        for name, code in (("old", old), ("new", checkout)):
            package = typed(f"{code}/scripts/deploy/debian/build {tmp_path}/{name}").strip()
            typed(f"{nas.shell} 'cat > /{name}.deb' < {package}")
        admin = "sudo -u dayfly env XDG_STATE_HOME=/run dayfly"
        nas.type(f"dpkg --install /old.deb; systemctl enable --now dayfly; {admin} post kept")
        before = nas.type(START)

        python = nas.type("dpkg-deb --info /new.deb preinst | sed -n s/^python=//p").strip()
        real = nas.type(f"mv {python} {python}.away; realpath {python}.away").strip()
        nas.type(f"install -D {real} /home/anna/python; install -D -m 700 {real} /opt/closed/python")
        for link in ("/missing", "/home/anna/python", "/opt/closed/python"):
            refusal = nas.type(f"ln -sf {link} {python}; dpkg --install /new.deb 2>&1", code=1)
            assert nas.type(START) == before
        (advice,) = re.findall("sudo ln .*", refusal)
        nas.type(re.sub(r"/path/to/\S+", real, advice))

        for name in ("new", "old"):
            before = nas.type(START)
            nas.type(f"dpkg --install /{name}.deb")
            assert nas.type(START) != before
            assert "kept" in nas.type(f"{admin} list")
