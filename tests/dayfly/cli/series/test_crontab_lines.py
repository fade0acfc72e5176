"""What `dayfly expect` says about the mistakes that crontabs invite."""

import time
from importlib.resources import files
from zoneinfo import ZoneInfo, reset_tzpath

import pytest

from dayfly import Client
from dayfly.cli.series import wrapped
from node.apps.alerts.checks.schedule import Schedule
from tests.dayfly.commands import dayfly, on_terminal
from tests.processes import cluster


@pytest.mark.parametrize(
    "command",
    [["export", "A=1"], ["source", "env"], ["LANG=C", "true"], ["cd /tmp && ./job"], ["a|b"], ["!"]],
)
def test_shell_syntax_that_cannot_be_run_names_the_shell(command):
    outcome = wrapped.run(command)
    assert outcome.code == 127
    assert "sh -c" in outcome.reason


def test_a_missing_program_does_not_name_the_shell():
    assert "sh -c" not in wrapped.run(["/no/such/program"]).reason


@pytest.mark.heavy
@pytest.mark.parametrize("command", [(), ("--", "true")])
def test_a_repeated_option_of_the_schedule_is_warned_of(node, command):
    twice = ("--cron", "0 12 * * *", "--cron=30 17 * * *", "--grace", "1h", "--grace", "2h", "--tz", "UTC")
    done = dayfly("expect", "z/c", *twice, "--node", node.url, *command)
    assert done.code == 0
    assert "only the last --cron counts, '30 17 * * *'" in done.err
    assert "only the last --grace counts, '2h'" in done.err
    assert "--tz" not in done.err
    (row,) = Client(node.url).series(prefix="z/c")
    assert row.check.cron == "30 17 * * *"


@pytest.mark.heavy
def test_cron_tz_is_warned_of_until_tz_is_given(node):
    expect = ("expect", "z/t", "--cron", "30 4 * * *", "--node", node.url)
    done = dayfly(*expect, "--", "true", TZ="UTC", CRON_TZ="Asia/Bangkok")
    assert done.code == 0
    assert "--tz Asia/Bangkok" in done.err
    done = dayfly(*expect, "--tz", "Asia/Bangkok", "--", "true", TZ="UTC", CRON_TZ="Asia/Bangkok")
    assert done.code == 0
    assert "--tz" not in done.err


@pytest.fixture
def mount_zone(monkeypatch, tmp_path):
    """Mounting a zone on /etc/localtime, which is a link to Etc/UTC, replaces the file of that name."""

    def mount(zone):
        file = tmp_path / "zoneinfo" / "Etc" / "UTC"
        file.parent.mkdir(parents=True)
        file.write_bytes(files("tzdata.zoneinfo").joinpath(zone).read_bytes())
        monkeypatch.setenv("TZ", str(file))
        time.tzset()
        reset_tzpath([tmp_path / "zoneinfo"])
        ZoneInfo.clear_cache()

    yield mount
    monkeypatch.undo()
    time.tzset()
    reset_tzpath()
    ZoneInfo.clear_cache()


@pytest.mark.parametrize("zone", ["Europe/Bucharest", "Europe/London"])  # London differs only in summer
def test_a_zone_whose_name_disagrees_with_the_clock_is_warned_of(node, mount_zone, zone):
    mount_zone(zone)
    plan = Client(node.url).expect("z/m", cron="30 4 * * *")
    assert plan.check.tz == "Etc/UTC"
    assert "--tz" in plan.warning
    assert "--tz" not in Client(node.url).expect("z/m", cron="30 4 * * *", tz=zone).warning


def test_a_zone_that_agrees_with_the_clock_is_not(node, mount_zone):
    mount_zone("Etc/UTC")
    assert "--tz" not in Client(node.url).expect("z/m", cron="30 4 * * *").warning


def test_a_check_that_has_only_started_is_listed_without_a_last_report(node):
    assert node.ask("POST", "/v1/ping/new/job/start?create=1").status == 201
    shown = on_terminal("list", "--waiting", "--prefix", "new/", "--node", node.url)
    assert " ".join(shown.splitlines()[1].split()) == "new/job up due in 25h never every 25 h"


def test_a_mounted_zone_does_not_shift_a_schedule_in_utc(mount_zone):
    mount_zone("Europe/Berlin")
    for name in ("Etc/UTC", "UTC", "Etc/Universal", ""):
        assert Schedule(cron="27 11 * * *", grace_ms=60_000, tz=name).due_ms(0) == (11 * 60 + 28) * 60_000


@pytest.mark.parametrize(("zone", "count"), [("Europe/London", 1), ("Etc/UTC", 0)])
def test_a_node_says_once_that_its_utc_file_holds_another_zone(zone, count):
    with cluster() as nodes:
        nodes.constants["dayfly.running.serve.UTC_FILE"] = str(files("tzdata.zoneinfo").joinpath(zone))
        node = nodes.add(multicast=False).wait_ready()
        Client(node.url).expect("z/u", cron="30 4 * * *", tz="UTC")
        node.wait_logged("node up")
        assert node.log.read_text().count("holds another zone") == count
