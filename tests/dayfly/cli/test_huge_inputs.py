"""An oversized or deeply nested input ends a command with one sentence, in little memory."""

import socket
import subprocess

import pytest

from dayfly.client.files.upload import UploadLocations
from tests.dayfly.commands import COMMAND, ENVIRONMENT

UP = "up --http 127.0.0.1:0 --no-multicast"
NESTED = {
    "list.toml": "join = " + "[" * 5000,
    "table.toml": "join = " + "{a=" * 5000,
    "dots.toml": "a" + '.a . "b"' * 30_000 + " = 1",
    "deep.json": '{"raw":"a","cursors":{},"x":' + "[" * 400_000,
}


@pytest.fixture(scope="module")
def folder(tmp_path_factory):
    folder = tmp_path_factory.mktemp("huge")
    for name, text in NESTED.items():
        (folder / name).write_text(text)
    for name, size in (("3GB", 3 * 10**9), ("700MB", 7 * 10**8)):
        (folder / name).touch(0o600)
        with (folder / name).open("r+b") as file:
            file.truncate(size)  # sparse
    return folder


@pytest.mark.heavy
@pytest.mark.parametrize(
    ("command", "limit"),
    [
        ("post --file 3GB", "1048576 bytes"),
        ("post", "use dayfly send"),
        ("post --lines --json --file deep.json", "nested too deeply"),
        ("up --config 3GB", "262144 bytes"),
        ("up --config list.toml", "nested too deeply"),
        ("up --config dots.toml", "nested too deeply"),
        ("watch --state deep.json", "nested too deeply"),
        ("list --node https://NOBODY --ca /dev/zero", "4194304 bytes"),
        (f"{UP} --http-cert /dev/zero", "4194304 bytes"),
        ("post --file /dev/zero", "1048576 bytes"),
        ("post --lines --file 700MB", "1048576 bytes"),
        ("post x --sign 3GB", "262144 bytes"),
        ("retract x --sign /dev/zero", "is not a file"),
        ("up --config /dev/zero", "not a regular file"),
        ("health --config table.toml", "nested too deeply"),
        ("doctor --config 3GB", "262144 bytes"),
        ("watch --state 3GB", "1048576 bytes"),
        ("watch --state /dev/zero", "1048576 bytes"),
        ("watch --post http://NOBODY --secret file:/dev/zero", "1024"),
        ("jobs --token file:3GB", "1024"),
        ("get x --user a:file:/dev/zero", "1024"),
        ("peers --node https://NOBODY --ca 3GB", "4194304 bytes"),
        ("bridge mqtts://NOBODY --topic a --broker-ca /dev/zero", "4194304 bytes"),
        (f"{UP} --write-token file:/dev/zero", "1024"),
        (f"{UP} --target file:3GB", "1024"),
        (f"{UP} --key-file 3GB", "16384 bytes"),
        (f"{UP} --key-file /dev/zero", "is not a file"),
        (f"{UP} --validator ed25519 --validator-key-file 3GB", "262144 bytes"),
        (f"{UP} --http-cert 3GB", "4194304 bytes"),
    ],
)
def test_one_sentence_names_the_limit(folder, command, limit):
    with open("/dev/zero", "rb") as endless, socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        nobody = f"127.0.0.1:{closed.getsockname()[1]}"
        done = subprocess.run(
            ["prlimit", "--as=600000000", *COMMAND, *command.replace("NOBODY", nobody).split()],
            stdin=endless,
            capture_output=True,
            text=True,
            cwd=folder,
            env=ENVIRONMENT | {"DAYFLY_NODE": nobody},
            timeout=30,
            check=False,
        )
    assert done.returncode in (1, 2)
    (sentence,) = done.stderr.splitlines()
    assert limit in sentence, sentence
    assert len(sentence) < 200, sentence


@pytest.mark.parametrize("name", ["700MB", "deep.json"])
def test_a_damaged_note_of_an_upload_is_ignored(folder, name):
    assert not UploadLocations(folder).get(name)
