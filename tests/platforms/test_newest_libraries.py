"""The extras work with the newest libraries that their bounds allow, which are those that pipx installs."""

import subprocess
import sys
import venv

import pytest

from tests.processes import ROOT

pytestmark = [pytest.mark.release, pytest.mark.timeout(3600)]

TESTS = {
    "mqtt": ["tests/dayfly/bridges/test_mqtt.py"],
    "nats": ["tests/dayfly/bridges/test_nats.py"],
    "amqp": ["tests/dayfly/bridges/test_encoder.py"],
    "s3": ["tests/system/test_targets.py"],
    "notify": [
        "tests/node/apps/alerts/notify/test_services.py",
        "tests/node/apps/alerts/notify/test_destinations.py",
    ],
}


@pytest.fixture(scope="module")
def environment(tmp_path_factory):
    folder = tmp_path_factory.mktemp("newest")
    venv.create(folder)
    return folder


@pytest.fixture
def python(environment, package_index):
    """Return a Python that has Dayfly, its extras and the tools of these tests, without the lock files."""
    python = environment / "bin" / "python"
    install = [sys.executable, "-m", "pip", "--python", python, "install", "--editable"]
    subprocess.run([*install, f"{ROOT}[dev,{','.join(TESTS)}]", "aiosmtpd"], check=True)
    return python


@pytest.mark.parametrize("extra", TESTS)
def test_an_extra_works_with_the_newest_libraries(python, extra, tmp_path):
    options = ["-q", "-m", "not release", "-p", "no:cacheprovider", "--basetemp", tmp_path]
    assert (
        subprocess.run([python, "-m", "pytest", *options, *TESTS[extra]], cwd=ROOT, check=False).returncode
        == 0
    )
