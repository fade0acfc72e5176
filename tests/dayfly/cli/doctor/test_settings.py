"""`doctor` compares the running node with its settings."""

import pytest

from dayfly.cli.doctor import doctor
from tests.dayfly.cli.init_home import home, run  # noqa: F401 - a fixture


@pytest.mark.usefixtures("home")
@pytest.mark.parametrize("data_dir", ["", 'data_dir = "data"'])
def test_it_learns_from_the_settings_that_the_machine_should_be_watched(tmp_path, monkeypatch, data_dir):
    seen = []
    monkeypatch.setattr(doctor, "run_checks", lambda config, *_, **__: seen.append(config.down_after_s))
    (tmp_path / "dayfly.toml").write_text(f'down_after = "30s"\n{data_dir}')
    run("doctor")
    assert seen == [30]
