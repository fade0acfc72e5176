"""Kill a process while it writes (kill -9). After a restart, all confirmed records must be there,
unchanged.
"""

import os
import random
import subprocess
import sys
import time
from contextlib import closing
from pathlib import Path

import pytest

from tests.storage.journal.child import numbered
from tests.storage.journals import ROOT, held, open_journal, wait_for

# Each kill reads the whole journal, which grows. So the long form takes a new directory for every 20 kills.
DIRECTORIES, KILLS = (10, 20) if os.environ.get("DAYFLY_TEST_LONG") else (1, 6)


def run_and_kill(directory: Path, first: int, memory_bytes: int, rng: random.Random, at_start: bool) -> None:
    """Let a process add records, and kill it at a random moment. With `at_start`, it may still be reading the
    journal.
    """
    acknowledged = directory / "acknowledged"
    acknowledged.touch()
    size = acknowledged.stat().st_size
    command = [
        sys.executable,
        "-m",
        "tests.storage.journal.child",
        str(directory),
        str(first),
        str(memory_bytes),
    ]
    with subprocess.Popen(command, cwd=ROOT) as child:
        if not at_start:
            wait_for(lambda: acknowledged.stat().st_size > size or child.poll() is not None)
        time.sleep(rng.uniform(0.0, 0.3))
        assert child.poll() is None, "the process ended by itself"
        child.kill()


@pytest.mark.heavy_after_first
@pytest.mark.timeout(60 + 5 * KILLS)
@pytest.mark.parametrize("seed", range(DIRECTORIES))
def test_an_acknowledged_record_survives_kill_9_at_any_moment(
    tmp_path: Path, seed: int, any_memory: int
) -> None:
    """The same directory is used again and again. No confirmed record is lost, and no wrong one appears."""
    rng = random.Random(seed)
    must: set[str] = set()
    first = 0
    path = tmp_path / "acknowledged"
    for kill in range(KILLS):
        run_and_kill(tmp_path, first, any_memory, rng, at_start=kill % 3 == 2)
        acknowledged = max(map(int, path.read_text().split()), default=-1)
        must |= {numbered(n).id for n in range(first, acknowledged + 1)}
        with closing(open_journal(tmp_path)) as store:
            there = {record.id: record for record in held(store)}
            assert store.report.damage == ""
        assert must - there.keys() == set()
        assert all(record == numbered(int(id, 16)) for id, record in there.items())
        # Records of the commit that was interrupted may be there or not. If they are, they must stay.
        must = set(there)
        first = max((int(id, 16) for id in there), default=-1) + 1
    assert must
