"""Let a release write a small data directory, for `test_stored_data.py`. Needs ffmpeg.

    python -m tests.releases.write_data CHECKOUT RELEASE

`data/RELEASE.tar.gz` gets the directory, its keys and the state of a watch; an archive keeps modes and times,
which git would not. `data/RELEASE.json` gets what that release answered about them.
"""

import hashlib
import json
import re
import signal
import subprocess
import sys
import tarfile
import tempfile
import time
from pathlib import Path
from random import Random

import msgspec

from cluster.tokens.entry import Entry, key_of
from tests.processes import cluster, wait_until

DATA = Path(__file__).with_name("data")
UPLOAD = bytes(range(256)) * 8
UPLOADED_BYTES = 700
TUS = {"tus_resumable": "1.0.0"}
PATCH = {**TUS, "content_type": "application/offset+octet-stream"}
# `data/tokens-v1.jsonl` holds these. Each field differs from its default in one of them.
TOKENS = [
    Entry(key_of("tk_" + "a" * 29), "oncall", ("alerts/", "tür"), ("",), ("old/",), True, 2**42, 7, "attic"),
    Entry(key_of("an account"), "anna", password_hash="not a real hash"),
    Entry(key_of("anybody"), "push", post=("up",), anonymous=True),
    Entry(key_of("tk_" + "b" * 29), "left", read=("",), revoked=True),
]
# The release itself saves them, before its node starts.
WRITE_TOKENS = """
import pathlib, sys, msgspec
from cluster.tokens.entry import Entry
from node.data.saved_tokens import SavedTokens
SavedTokens(pathlib.Path(sys.argv[1])).write(msgspec.json.decode(sys.stdin.read(), type=list[Entry]))
"""


def key_options(folder):
    signing = ["--validator", "hmac-sha256", "--validator-key-file", str(folder / "records.key")]
    return ["--key-file", str(folder / "cluster.key"), *signing]


def sha256(data):
    return hashlib.sha256(data).hexdigest()


def records(node):
    """List the records, without the fields that belong to one run, and with the hash for the text."""
    kept = ("id", "signature", "time_stamp", "expires_at", "digest", "size")
    return [
        {name: record[name] for name in kept}
        | {"raw_sha256": sha256(record["raw"].encode()), "attributes": record.get("attributes", {})}
        for record in node.get("/v1/records")["records"]
    ]


def downloads(node, paths):
    answers = {path: node.ask("GET", path) for path in paths}
    assert {answer.status for answer in answers.values()} == {200}, answers
    return {path: sha256(answer.body) for path, answer in answers.items()}


def stop(process):
    process.send_signal(signal.SIGTERM)
    process.wait(60)


def write_texts(node, dayfly, folder):
    node.post("the door is open", "alerts/door")
    node.post('Tür 🚪\n"two" lines\0', "text/ünïcode")
    node.post("large " * 12_000, "text/large")
    node.ask("PUT", "/v1/records/.env", "a leading dot")  # 1ab1b01 refuses this
    state, end = folder / "watch.json", node.get("/v1/records?since=now")["next"].rpartition(".")[0]
    command = [*dayfly, "watch", "--node", node.url, "--since", "all", "--state", state]
    with subprocess.Popen(command, cwd=node.code, stdout=subprocess.PIPE) as watch:
        for _ in records(node):
            assert watch.stdout.readline()
        wait_until(lambda: state.exists() and end in state.read_text(), "the watch has saved what it printed")
        stop(watch)
    node.post("the watch has not seen this", "after-the-watch")


def write_labels_and_files(node):
    assert node.ask("PUT", "/v1/records/titled?ttl=6h", "open", dayfly_title="Door").status == 201
    node.post("a mistake", "retracted")
    assert node.ask("DELETE", "/v1/records/retracted").status == 200
    assert node.ask("PUT", "/v1/files/bytes.bin", Random(1).randbytes(1000)).status == 201
    with tempfile.TemporaryDirectory() as folder:
        clip = Path(folder, "clip.mp4")
        sources = "-f lavfi -i testsrc=size=160x90:rate=5 -f lavfi -i anullsrc -t 1 -pix_fmt yuv420p"
        subprocess.run(["ffmpeg", "-v", "error", *sources.split(), clip], check=True)
        assert node.ask("PUT", "/v1/files/clip.mp4", clip.read_bytes()).status == 201
    wait_until(lambda: node.get("/v1/videos/clip.mp4")["state"] == "ready", "the video is encoded")
    video = node.get("/v1/videos/clip.mp4")
    parts = re.findall(r"<BaseURL>(.*?)</BaseURL>", node.ask("GET", video["dash"]).body.decode())
    assert parts
    paths = ["/v1/files/bytes.bin", video["original"], video["poster"]]
    paths += [f"{video['dash'].rpartition('/')[0]}/{part}" for part in parts]
    upload = node.ask("POST", "/v1/uploads?id=resumed.bin", upload_length=str(len(UPLOAD)), **TUS)
    location = upload.headers["location"].removeprefix(node.url)
    assert node.ask("PATCH", location, UPLOAD[:UPLOADED_BYTES], upload_offset="0", **PATCH).status == 204
    return {"retracted": "retracted", "video": video, "downloads": downloads(node, paths), "upload": location}


def without_owner(member):
    member.uid = member.gid = 0
    member.uname = member.gname = ""
    return member


def write(code, release, folder):
    dayfly = [sys.executable, "-B", "-m", "node"]
    subprocess.run([*dayfly, "keygen", "-o", folder / "cluster.key"], cwd=code, check=True)
    subprocess.run([*dayfly, "keygen", "--hmac", "-o", folder / "records.key"], cwd=code, check=True)
    # The addresses are stored, so the test needs them again. No other test uses this range.
    port = Random(release).randrange(18_000, 20_000, 2)
    noted = {"port": port, "peer": f"127.0.0.1:{port + 1}"}
    if (code / "cluster" / "tokens").exists():
        (folder / "data").mkdir(0o700)
        command = [sys.executable, "-B", "-c", WRITE_TOKENS, folder / "data"]
        subprocess.run(command, cwd=code, input=msgspec.json.encode(TOKENS), check=True)
        noted["tokens"] = True
    with cluster(*key_options(folder)) as c:
        c.code = code
        own = ("--data-dir", str(folder / "data"), "--http", f"127.0.0.1:{port}")
        node = c.add(*own, multicast=False)
        node.port = port
        node.wait_ready()
        write_texts(node, dayfly, folder)
        if "/v1/files" in node.get("/openapi.json")["paths"]:
            noted |= write_labels_and_files(node)
        # The peer comes last, so that it encodes nothing.
        c.add("--peer", noted["peer"], "--join", node.get("/v1/node")["peer"], multicast=False)
        c.wait_linked()
        if (folder / "data" / "name.txt").exists():
            noted["name"] = node.get("/v1/node")["name"]
        noted["records"] = records(node)
        stop(node.process)
    noted["stopped_ms"] = time.time_ns() // 1_000_000
    (DATA / f"{release}.json").write_text(json.dumps(noted, indent=1) + "\n")
    with tarfile.open(DATA / f"{release}.tar.gz", "w:gz") as archive:
        for path in sorted(folder.iterdir()):
            archive.add(path, path.name, filter=without_owner)


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as temporary:
        write(Path(sys.argv[1]).resolve(), sys.argv[2], Path(temporary))
