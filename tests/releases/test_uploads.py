"""An unfinished upload passes between this release and 0.11.0, whose notes lack the synced length."""

import pytest

from tests.files import noise
from tests.processes import ROOT, cluster
from tests.releases.wheels import unpack

TUS = {"tus_resumable": "1.0.0", "content_type": "application/offset+octet-stream"}


@pytest.mark.heavy
def test_an_upload_survives_an_upgrade_going_back_and_another_upgrade(tmp_path):
    old, data = unpack(tmp_path / "old", "0.11.0"), noise(500_000)
    with cluster("--data-dir", str(tmp_path / "data")) as c:
        c.code = old
        node = c.add(multicast=False).wait_ready()
        path = node.ask("POST", "/v1/uploads?id=a", upload_length=str(len(data)), **TUS).headers["location"]
        assert node.ask("PATCH", path, data[:100_000], upload_offset="0", **TUS).status == 204
        # In the last step, the note does not count what 0.11.0 has added without a sync.
        for code, start, stop in ((ROOT, 100_000, 200_000), (old, 200_000, 300_000), (ROOT, 200_000, None)):
            node.kill()
            node.code = code
            assert node.start().wait_ready().ask("HEAD", path, **TUS).headers["upload-offset"] == str(start)
            assert node.ask("PATCH", path, data[start:stop], upload_offset=str(start), **TUS).status == 204
        assert node.ask("GET", "/v1/files/a").body == data
