"""The clients of a closed node whose power is cut again and again.

Each client remembers what the node has acknowledged. `step` makes one change, and `check` compares the node
with that memory after a start. A change that was under way at the cut may have happened or not.
"""

import hashlib
import http.client
import itertools
import json
import os
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from random import Random
from urllib.parse import quote

from cluster.keys.cluster_key import ClusterKey
from dayfly.running.local import running_nodes
from storage.system import sync_directory
from tests.dayfly.commands import ENVIRONMENT
from tests.files import MIB, noise
from tests.forked import Forked
from tests.processes import wait_until
from tests.system.durable import durable_node

WRITE_TOKEN = "sesame"
TUS = {"tus_resumable": "1.0.0", "content_type": "application/offset+octet-stream"}


class Story:
    """A node and an inbox, which keep everything on `disk`. Their logs are in `folder`."""

    def __init__(self, disk, folder, seed):
        self.disk, self.folder, self.rng = disk, folder, Random(seed)
        (key := folder / "cluster.key").touch(0o600)
        key.write_text(ClusterKey(b"k" * 32).line)
        options = ("--key-file", str(key), "--private", "--write-token", WRITE_TOKEN, "--files-max", "1GiB")
        self.node = durable_node(disk.path / "data", *options)
        self.node.alone = lambda: True
        self.inbox = None
        kinds = (Posts, Files, Uploads, Tokens, Checks, Inbox)
        self.clients = [kind(self, Random(f"{seed} {kind.__name__}")) for kind in kinds]

    def ask(self, method, path, body=None, *, expect=(200, 201, 204), token=None, **headers):
        answer = self.node.ask(method, path, body, authorization=f"Bearer {token or WRITE_TOKEN}", **headers)
        assert answer.status in expect, (method, path, answer.status, answer.body[:500])
        return answer

    def start(self):
        """Start both processes, and check all that was acknowledged."""
        self.node.start().wait_ready()
        command = ["inbox", str(self.disk.path / "box"), "--prefix", "in/", "--node", self.node.url]
        environment = {"XDG_STATE_HOME": str(self.disk.path / "state"), "DAYFLY_TOKEN": WRITE_TOKEN}
        with (self.folder / "inbox.log").open("a") as log:
            self.inbox = Forked(command, env=ENVIRONMENT | environment, stdout=log, stderr=log)
        for client in self.clients:
            client.check()

    def work_and_cut(self):
        def work(client):
            with suppress(ConnectionError, http.client.HTTPException):  # This is the cut.
                while True:
                    client.step()
                    time.sleep(client.rng.random() / 50)

        with ThreadPoolExecutor(len(self.clients)) as pool:
            working = [pool.submit(work, client) for client in self.clients]
            time.sleep(self.rng.uniform(0.1, 1.5))
            ended_early = [each for each in working if each.done()]
            self.kill()
        for each in working:
            each.result()
        assert not ended_early
        self.disk.cut(commit=self.rng.random() < 0.7)

    def kill(self):
        self.node.kill()
        if self.inbox is not None:
            self.inbox.kill()
            self.inbox.wait()
            self.inbox = None


class Client:
    """`known` has the acknowledged state of each name. A name is missing while its change is under way."""

    def __init__(self, story, rng):
        self.story, self.ask, self.rng = story, story.ask, rng
        self.known = {}
        self._numbers = itertools.count()

    def new(self, prefix):
        return f"{prefix}{next(self._numbers)}"

    def take_some(self):
        """Sometimes remove a name that is not deleted from `known`, and return it."""
        names = [name for name, state in self.known.items() if state]
        if names and self.rng.random() < 0.3:
            del self.known[name := self.rng.choice(names)]
            return name
        return None


class Posts(Client):
    def step(self):
        if id := self.take_some():
            self.ask("DELETE", f"/v1/records/{id}")
            self.known[id] = None
        else:
            id, text = self.new("posts/"), self.rng.randbytes(self.rng.choice([10, 400, 20_000])).hex()
            self.ask("PUT", f"/v1/records/{id}", text, content_type="text/plain")
            self.known[id] = text

    def check(self):
        for id, text in self.known.items():
            answer = self.ask("GET", f"/v1/records/{id}", expect=[200 if text else 410])
            assert answer.json().get("raw") == text, id


class Files(Client):
    """Uploads whole files. The id of a file names its size, and is the seed of its bytes."""

    def step(self):
        id = self.new(f"files/{self.rng.choice([1, 3_000, 70_000, 70_000, MIB + 1])}-")
        self.ask("PUT", f"/v1/files/{id}", bytes_of(id))
        self.known[id] = True

    def check(self):
        check_listed(self.story, "files/", self.known)


class Uploads(Client):
    """Resumes tus uploads. It declares no digest, so the node cannot notice wrong bytes."""

    id = path = None
    offset = 0

    def step(self):
        if self.path is None:
            self.id = self.new(f"uploads/{self.rng.choice([MIB, 3 * MIB, 9 * MIB])}-")
            self.data = bytes_of(self.id)
            answer = self.ask("POST", f"/v1/uploads?id={self.id}", upload_length=str(len(self.data)), **TUS)
            self.path, self.offset = answer.headers["location"], 0
        piece = self.data[self.offset :][: self.rng.randrange(self.rng.choice([MIB // 4, MIB]))]
        self._follow(self.ask("PATCH", self.path, piece, upload_offset=str(self.offset), **TUS))

    def _follow(self, answer):
        offset = int(answer.headers["upload-offset"])
        assert offset >= self.offset, self.id
        self.offset = offset
        if "content-location" in answer.headers:
            self.known[self.id], self.path = True, None

    def check(self):
        if self.path is not None:
            answer = self.ask("HEAD", self.path, expect=[200, 404], **TUS)
            if answer.status == 200:
                self._follow(answer)
            else:  # An upload ends once it has all bytes, so the last piece must have been under way.
                assert len(self.data) - self.offset < MIB, self.id
                self.path = None
        check_listed(self.story, "uploads/", self.known)


class Tokens(Client):
    def __init__(self, story, rng):
        super().__init__(story, rng)
        self.secrets = {}

    def step(self):
        if name := self.take_some():
            self._change("DELETE", f"/{name}")
            self.known[name] = False
        else:
            body = {"name": (name := self.new("token")), "read": ["none/"]}
            self.secrets[name] = self._change("POST", "", json.dumps(body))["token"]
            self.known[name] = True
        time.sleep(0.1)  # The table is small.

    def _change(self, method, path, body=None):
        path = f"/v1/admin/tokens{path}"
        told = self.ask(method, path, body, token=self.admin, content_type="application/json").json()
        assert told["confirmation"]["saved"]
        return told

    def check(self):
        (self.admin,) = (each.token for each in running_nodes() if each.pid == self.story.node.pid)
        for name, is_valid in self.known.items():
            expect = [200] if is_valid else [401, 429]
            self.ask("GET", "/v1/records?prefix=none/", token=self.secrets[name], expect=expect)


class Checks(Client):
    def step(self):
        name, hours = self.take_some() or self.new("jobs/"), self.rng.randrange(1, 100)
        self.ask("PUT", f"/v1/checks/{name}?in={hours}h")
        self.known[name] = hours
        time.sleep(0.1)  # The registry is small.

    def check(self):
        for name, hours in self.known.items():
            assert self.ask("PUT", f"/v1/checks/{name}?in={hours}h").json()["result"] == "unchanged", name


class Inbox(Client):
    """Sends versions of a few names, and single files, which it deletes once the inbox has saved them."""

    def __init__(self, story, rng):
        super().__init__(story, rng)
        self.box = story.disk.path / "box/in"
        self.deleted = set()
        self._disk_id = None

    def step(self):
        self._send(self.rng.choice(["prices.csv", "deep/er/notes.txt", self.new("once/")]))
        for path in list(self.box.glob("once/[0-9]*")):
            path.unlink()
            sync_directory(path.parent)
            self.deleted.add(path)

    def _send(self, name):
        data = self.rng.randbytes(self.rng.choice([20, 100_000]))
        self.ask("PUT", f"/v1/files/{quote(f'in/{name}', safe='')}?version=1", data)
        return data

    def check(self):
        # The id of XFS changes with the loop device. The manual says that deleted files may then come back.
        if (disk_id := os.statvfs(self.story.disk.path).f_fsid) != self._disk_id:
            self._disk_id, self.deleted = disk_id, set()
        for name in ("prices.csv", "deep/er/notes.txt"):
            self._wait_saved(self.box / name, self._send(name))
        assert not list(self.box.rglob("* (*"))
        assert not [path for path in self.deleted if os.path.exists(path)]

    def _wait_saved(self, path, data):
        def is_saved():
            assert "saved as" not in (log := (self.story.folder / "inbox.log").read_text()), log[-1000:]
            return path.exists() and path.read_bytes() == data

        wait_until(is_saved, f"the inbox saves {path}")


def bytes_of(id):
    return noise(int(id.partition("/")[2].partition("-")[0]), id)


def check_listed(story, prefix, acknowledged):
    """Check that the acknowledged files are listed, and that every listed file has the sender's bytes."""
    listed = {
        each["id"] for each in story.ask("GET", f"/v1/files?prefix={prefix}&limit=1000").json()["files"]
    }
    assert listed >= set(acknowledged)
    for id in listed:
        got = story.ask("GET", f"/v1/files/{id}").body
        assert hashlib.sha256(got).digest() == hashlib.sha256(bytes_of(id)).digest(), id
