"""What earlier releases stored opens whole. `write_data.py` made the archives in `data/`."""

import fcntl
import json
import os
import sys
import tarfile
import tempfile
import time
from contextlib import contextmanager
from pathlib import Path

import pytest

from node.data.saved_registry import SavedRegistry
from node.data.saved_tokens import SavedTokens
from tests.dayfly.commands import ENVIRONMENT
from tests.forked import Forked, run_forked
from tests.processes import ROOT, NodeProcess, cluster, free_port, wait_until
from tests.releases import write_data
from tests.releases.clock import SET_BACK, set_back
from tests.releases.write_data import (
    DATA,
    HOME,
    HOMES,
    KEY_FILE,
    PATCH,
    SETTINGS,
    TUS,
    UPLOAD,
    UPLOADED_BYTES,
    Home,
    downloads,
    records,
)


class ForkedHome(Home):
    """A home with a clock that is set back. Commands are forked, and the service is a new interpreter."""

    def __init__(self, folder, back_ns):
        super().__init__(folder, ROOT, (sys.executable, "-c", SET_BACK, str(back_ns)))
        self.constants = set_back(back_ns)

    def run(self, *arguments, code=0):
        done = run_forked(
            list(arguments), input=b"", cwd=ROOT, env=self.environment, timeout=120, constants=self.constants
        )
        assert done.returncode == code, done.stderr
        return done.stdout.decode()


def unpack(archive_path, noted, folder):
    """Return how many nanoseconds ago it was a minute after the release stopped."""
    with tarfile.open(archive_path) as archive:
        archive.extractall(folder, filter="data")
    return time.time_ns() - (noted["stopped_ms"] + 60_000) * 1_000_000


@contextmanager
def own_ports(noted):
    """The ports are fixed, and another run may be using them."""
    with Path(tempfile.gettempdir(), f"dayfly-test-port-{os.getuid()}-{noted['port']}").open("a") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        yield


@contextmanager
def opened(release, noted, folder):
    """Yield a node on the data of a release, and an empty peer that it can find only through `peers.json`."""
    constants = set_back(unpack(DATA / f"{release}.tar.gz", noted, folder))
    with own_ports(noted), cluster() as c:

        def start(port, *more):
            options = ["--http", f"127.0.0.1:{port}", "--cluster", c.name, "--multicast", "off"]
            options += ["--encoders", "0", *write_data.key_options(folder), *more]
            node = NodeProcess(options, port, constants=constants, alone=lambda: len(c.nodes) == 1)
            c.nodes.append(node)
            return node.start().wait_ready()

        peer = start(free_port(), "--peer", noted["peer"])
        yield start(noted["port"], "--data-dir", str(folder / "data")), peer


def first_of_the_resumed_watch(node, state):
    words = ["watch", "--node", node.url, "--state", state]
    reading, writing = os.pipe()
    with open(reading, "rb") as output:
        with open(writing, "wb") as stdout:
            watch = Forked(words, env=ENVIRONMENT, stdout=stdout, stderr=sys.stderr, constants=node.constants)
        try:
            return json.loads(output.readline())["id"]
        finally:
            watch.kill()
            watch.wait()


def check_files(node, noted):
    assert node.ask("GET", f"/v1/records/{noted['retracted']}").status == 410
    assert downloads(node, noted["downloads"]) == noted["downloads"]
    video = node.get(f"/v1/videos/{noted['video']['id']}")
    for name in ("state", "key", "duration_s", "dash", "hls", "poster"):
        assert video[name] == noted["video"][name]
    assert b"<MPD" in node.ask("GET", video["dash"]).body
    assert node.ask("GET", video["hls"]).body.startswith(b"#EXTM3U")

    offset = node.ask("HEAD", noted["upload"], **TUS).headers["upload-offset"]
    assert offset == str(UPLOADED_BYTES)
    assert (
        node.ask("PATCH", noted["upload"], UPLOAD[UPLOADED_BYTES:], upload_offset=offset, **PATCH).status
        == 204
    )
    assert node.ask("GET", "/v1/files/resumed.bin").body == UPLOAD


@pytest.mark.parametrize(
    "release",
    sorted({"0.1.0.dev0", "0.2.0.dev0", *(p.name.removesuffix(".tar.gz") for p in DATA.glob("*.tar.gz"))}),
)
@pytest.mark.heavy
def test_the_data_of_a_release_opens_whole(release, tmp_path):
    noted = json.loads((DATA / f"{release}.json").read_text())
    with opened(release, noted, tmp_path) as (node, peer):
        assert records(node) == noted["records"]
        if "name" in noted:
            assert node.get("/v1/node")["name"] == noted["name"]
        # The peer checks each signature, which a node does not do for its own journal.
        wait_until(lambda: len(records(peer)) == len(noted["records"]), "the saved peer has all records")
        assert first_of_the_resumed_watch(node, tmp_path / "watch.json") == "after-the-watch"
        if "tokens" in noted:
            assert set(SavedTokens(tmp_path / "data").read()) == set(write_data.TOKENS)
        if "member" in noted:
            assert node.get("/v1/node")["member"] == noted["member"]
            keys = node.get("/v1/node")["link_keys"]["accepted"]
            assert set(SavedRegistry(tmp_path / "data", lambda: keys).read()) > set(write_data.REGISTRY)
            assert "cellar" in [each["name"] for each in node.get("/v1/peers")["peers"]]
        if "downloads" in noted:
            check_files(node, noted)
        if "folder" in noted:
            view = node.get("/v1/folders/tree/")
            assert {name: view[name] for name in noted["folder"]} == noted["folder"]


@pytest.mark.parametrize("release", sorted({"0.3.0.dev0", *(p.stem for p in HOMES.glob("*.json"))}))
@pytest.mark.heavy
def test_the_home_of_a_release_opens_whole(release, tmp_path):
    noted = json.loads((HOMES / f"{release}.json").read_text())
    back_ns = unpack(HOMES / f"{release}.tar.gz", noted, tmp_path)
    owner, client = ForkedHome(tmp_path / "node", back_ns), ForkedHome(tmp_path / "client", back_ns)
    settings, key_file = owner.folder / SETTINGS, owner.folder / KEY_FILE
    settings.write_text(settings.read_text().replace(HOME, str(owner.folder)))
    with own_ports(noted), owner.serving(noted["service"], noted["port"]) as node:
        assert node.ask("GET", "/v1/records/a/kept").status == 401
        # The cookie is signed with a secret from the cluster key, so it also shows that the key is the same.
        record = node.ask("GET", "/v1/records/a/kept", cookie=noted["cookie"]).json()
        assert (record["raw"], record["expires_at"] - record["time_stamp"]) == (
            "posted with a login",
            2 * 86_400_000,
        )
        assert "posted with a login" in client.run("get", "a/kept")
        if "watched" in noted:
            # A node can be ready before it serves its destinations, and until then its status is bad.
            wait_until(lambda: json.loads(owner.run("notify", "list", "--json"))["nodes"], "it can send")
            watched = write_data.watched(owner, noted.get("status_code", 0))
            for kind, rows in noted["watched"].items():
                pairs = zip(watched[kind], rows, strict=True)
                assert [{name: new[name] for name in old} for new, old in pairs] == rows

        # Only the comments in the key file still know the removed node and the retired key.
        (retired,) = (line for line in key_file.read_text().splitlines() if line.startswith("# retired"))
        owner.run("rekey", "--remove", "sold", "--yes")
        assert retired in key_file.read_text().splitlines()
