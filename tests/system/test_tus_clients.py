"""Clients of tus that nobody here wrote upload a file, stop in the middle, and continue."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.api.nodes import lone_node
from tests.files import MIB, noise
from tests.foreign import javascript, python
from tests.processes import NodeProcess
from tests.relay import relay_to

pytestmark = pytest.mark.heavy

DATA = noise(5 * MIB + 3)

TUSPY = """
import sys
from tusclient.client import TusClient
client = TusClient(sys.argv[1] + "/v1/uploads?id=tuspy")
first = client.uploader("f", chunk_size=2**20, metadata={"filename": "Tür.png"})
first.upload(stop_at=2**21)
second = client.uploader("f", url=first.url)
print(second.offset)
second.upload()
"""

TUS_JS = """
const tus = require("tus-js-client"), fs = require("fs");
const ways = {
  broken: {},
  eager: {uploadDataDuringCreation: true},
  deferred: {uploadLengthDeferred: true},
  posted: {overridePatchMethod: true},
};
(async () => {
  for (const [id, options] of Object.entries(ways)) {
    const endpoint = `${process.argv[1]}/v1/uploads?id=${id}`;
    const common = {endpoint, chunkSize: 2 ** 20, metadata: {filename: "Tür.png"}};
    await new Promise((onSuccess, onError) =>
      new tus.Upload(fs.readFileSync("f"), {...common, ...options, onSuccess, onError}).start());
  }
  console.log(JSON.stringify(Object.keys(ways)));
})();
"""


@pytest.fixture
def node(tmp_path: Path) -> Iterator[NodeProcess]:
    """Run a node, and write the file to upload."""
    (tmp_path / "f").write_bytes(DATA)
    with lone_node() as started:
        yield started


def has_arrived(node: NodeProcess, id: str) -> bool:
    """Return whether the node has the file with its name."""
    path = f"/v1/files/{id}"
    return (node.get(f"{path}?spread")["name"], node.ask("GET", path).body) == ("Tür.png", DATA)


def test_tuspy(node: NodeProcess, tmp_path: Path) -> None:
    """A second uploader continues where the first stopped."""
    assert python(TUSPY, node.url, cwd=tmp_path) == 2 * MIB
    assert has_arrived(node, "tuspy")


def test_tus_js_client(node: NodeProcess, tmp_path: Path) -> None:
    """It uploads in four ways. In the first, the connection breaks."""
    with relay_to(node.port) as relay:
        relay.cut_at(len(DATA) * 9 // 10)
        ids = javascript(TUS_JS, relay.url, cwd=tmp_path)
    assert [has_arrived(node, id) for id in ids] == [True] * 4
    assert relay.cuts == 1
    assert relay.passed < 4 * len(DATA) + MIB
