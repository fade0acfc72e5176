"""The manual's backup brings back a cluster of which all machines were lost.

The test starts the node itself in place of `dayfly service install`.
"""

import json
import shutil
import tarfile

import pytest

from tests.dayfly.cli.receivers import receiver  # noqa: F401 - a fixture
from tests.docs.pages import Machine, closed_cluster, examples
from tests.processes import ROOT, wait_until


@pytest.mark.heavy
def test_the_routers_token_works_and_an_alarm_reaches_the_phone(receiver, tmp_path):  # noqa: F811
    back_up, restore, add_others = (
        example.code for example in examples((ROOT / "docs/deploy/README.md").read_text())
    )
    with closed_cluster(tmp_path, "nas", "pi") as (nas, pi):
        token = nas.type("dayfly token add router --post router/").strip()
        nas.type("dayfly expect router/alive --within 26h")
        # The pause lets the test choose when the alarm rings.
        nas.type("dayfly pause jobs/ --for 1h; dayfly expect jobs/copy --within 10s")
        wait_until(lambda: "jobs/copy" in pi.type("dayfly list --waiting"), "the pi has the checks")
        # This ends when the pi has saved its registry, and so the checks too.
        pi.type(f"dayfly notify add phone {receiver.origin}/hook")
        pi.type(back_up)
        archive = (pi.home / "dayfly-backup.tar.gz").read_bytes()
    for machine in (nas, pi):
        for folder in (".config", ".local"):
            shutil.rmtree(machine.home / folder)
    (pi.home / "dayfly-backup.tar.gz").write_bytes(archive)

    def rings(text):
        return any(text in body for _, body in receiver.requests)

    def summary():
        return json.loads(new_nas.type("dayfly status || true"))["summary"]

    new_nas = Machine(tmp_path / "new" / "nas")
    try:
        pi.type(restore.replace("dayfly service install", ""))
        pi.start()
        join = pi.type(add_others).splitlines()[-1]
        new_nas.type(f"{join} {new_nas.options} --down-after 30s")
        new_nas.start()
        assert new_nas.type(f"curl -fsS -u :{token} {new_nas.url}/v1/ping/router/alive") == "OK"
        fine = "All fine: 2 checks, 2 machines (1 paused)"
        wait_until(lambda: summary() == fine, "a node serves the destination")
        assert not rings("report-missing")
        new_nas.type("dayfly resume jobs/")
        wait_until(lambda: rings("report-missing"), "the phone has the alarm")
    finally:
        pi.kill()
        new_nas.kill()


@pytest.mark.heavy_after_first
@pytest.mark.parametrize(
    ("folder", "quoted"), [("my disk/node", '"HOME/my disk/node"'), ("Zoë", "'~/Zoë'  # moved")]
)
def test_the_backup_saves_the_data_directory_that_the_settings_name(tmp_path, folder, quoted):
    back_up, restore, _ = (example.code for example in examples((ROOT / "docs/deploy/README.md").read_text()))
    pi = Machine(tmp_path / "pi")
    for name in (".local/share/dayfly/node", folder):
        (pi.home / name).mkdir(parents=True)
        for file in ("member.json", "registry.jsonl"):
            (pi.home / name / file).write_text(name)
    (pi.home / ".config/dayfly").mkdir(parents=True)
    settings = pi.home / ".config/dayfly/dayfly.toml"
    settings.write_text(f"data_dir = {quoted.replace('HOME', str(pi.home))}\n")
    pi.type(back_up)
    for name in (".config", ".local", folder):
        shutil.rmtree(pi.home / name)
    pi.type(restore.replace("dayfly service install", ""))
    assert (pi.home / folder / "registry.jsonl").read_text() == folder
    assert not (pi.home / ".local/share/dayfly/node").exists()

    # A failed backup leaves the last one as it is.
    (pi.home / folder / "member.json").unlink()
    pi.type(back_up, code=2)
    with tarfile.open(pi.home / "dayfly-backup.tar.gz") as archive:
        assert str(pi.home / folder / "member.json") in archive.getnames()
