"""A link that is refused for its rules names the settings that differ."""

import pytest

from cluster.protocol.compatibility import incompatible
from node.core import Core
from node.settings.signing_keys import new_keys
from tests.cluster.peer import config, hello


@pytest.mark.parametrize(
    ("other", "named"),
    [
        ({"validator_key_file": "longer"}, ["validator_key_file"]),
        ({"unsigned": "ops/"}, ["unsigned"]),
        ({"ttl": "1h"}, ["ttl (3600000ms and 86400000ms)"]),
        ({"validator": "md5", "validator_key_file": ""}, ["validator (md5 and ed25519)"]),
        (
            {"validator_key_file": "longer", "unsigned": "ops/", "ttl": "1h"},
            ["validator_key_file", "unsigned", "ttl"],
        ),
    ],
)
async def test_the_refusal_names_what_differs(tmp_path, monkeypatch, other, named):
    monkeypatch.chdir(tmp_path)
    lines = [new_keys("news")[1].line for _ in range(2)]
    for name, count in (("list", 1), ("longer", 2)):
        (tmp_path / name).touch(0o600)
        (tmp_path / name).write_text("\n".join(lines[:count]))
    ours = {"validator": "ed25519", "validator_key_file": "list"}
    hellos = [hello(Core(config(*filter(all, settings.items())))) for settings in (ours, ours | other)]
    code, reason = incompatible(*hellos, hellos[0].wall_ms)
    assert code == "rules"
    assert all(words in reason for words in named), reason
    assert reason.count("(") == len(named)
    assert len(reason) <= 256  # The peer gets all of it.
