"""Pickles load across releases, as when a task queue's workers are upgraded before or after its producers.

A pickle names the module of each class, and the wheel renames modules. So both sides run from a wheel.
"""

import sys

import pytest

from tests.api.nodes import lone_node
from tests.releases.wheels import unpack

pytestmark = pytest.mark.heavy

DUMP = """\
import io, pickle, sys
from pathlib import Path
import dayfly

def subclasses(base):
    return [base, *(each for child in base.__subclasses__() for each in subclasses(child))]

client, steps = dayfly.Client(sys.argv[1]), []
with client.watch(prefix="p/") as watch:
    client.post("tea", prefix="p/")
    watch.next(30)
    state = watch.state()
client.send(io.BytesIO(b"tea"), id=sys.argv[2], on_progress=steps.append)
steps.append(dayfly.FileProgress("spread", 3, 3, client.files()[0]))
errors = [
    kind(409, "id-conflict", "taken") if issubclass(kind, dayfly.NodeRefused) else kind("why")
    for kind in subclasses(dayfly.DayflyError)
]
Path("pickle").write_bytes(pickle.dumps((client, state, steps, errors)))
print(dayfly.__file__, [(type(each).__name__, str(each)) for each in errors], sep="\\n")
"""

LOAD = """\
import pickle
from pathlib import Path
import dayfly

client, state, steps, errors = pickle.loads(Path("pickle").read_bytes())
client.post("more", prefix="p/")
with client.watch(prefix="p/", resume=state) as watch:
    assert watch.next(30).raw == "more"
assert steps[-1].file.size == 3
print(dayfly.__file__, [(type(each).__name__, str(each)) for each in errors], sep="\\n")
"""


# The client's modules were in one folder up to 0.10.0.
@pytest.mark.parametrize("earlier", ["0.10.0", "0.11.0", "0.12.0", "0.13.0", "0.14.0", None])
def test_a_used_client_a_watch_state_progress_and_errors_load_both_ways(earlier, installed, tmp_path):
    old = unpack(tmp_path / "old", earlier)

    def run(release, *arguments):
        python, path = (sys.executable, str(old)) if release == "old" else ("python", "")
        printed = installed.run(python, "-c", *arguments, folder=tmp_path, PYTHONPATH=path)
        package, errors = printed.splitlines()
        assert package.startswith(path or str(installed.programs.parent))
        return errors

    with lone_node() as node:
        url = node.wait_ready().url
        for writer, reader in (("old", "new"), ("new", "old")):
            written = run(writer, DUMP, url, f"file-{writer}")
            assert "BadFile" in written
            assert run(reader, LOAD) == written
