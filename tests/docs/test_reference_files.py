"""The examples of docs/reference/files.md and videos.md print what the pages show."""

import re
import shutil
from contextlib import contextmanager

import pytest

from tests.dayfly.commands import ENVIRONMENT
from tests.dayfly.terminals import in_terminal
from tests.docs.pages import Machine
from tests.foreign import need
from tests.processes import ROOT, free_port, wait_until

pytestmark = pytest.mark.heavy

# A time of day, the suffix of a version, and a generated id differ from run to run.
VARYING = r"\w{3} \d\d:\d\d:\d\d|~[\w-]{12}|\b01[0-9a-z]{24}\b"


def shows(printed, lines):
    """Return whether the output has these lines in this order. `…` stands for any text."""
    plain = re.sub(r"\x1b\][^\x1b]*\x1b\\|\x1b\[[0-9;?]*[a-zA-Z]", "", printed)
    remaining = (line.rstrip() for line in re.sub(VARYING, "*", plain).splitlines())
    patterns = (".*".join(map(re.escape, re.sub(VARYING, "*", line).split("…"))) for line in lines)
    return all(any(re.fullmatch(pattern, line) for line in remaining) for pattern in patterns)


class Transcript:
    """The commands of a page's `console` blocks that have not been typed yet, each with its output."""

    def __init__(self, text, machine):
        self.text, self.machine = text, machine
        blocks = "".join(re.findall(r"^```console\n(.*?)^```", text, re.MULTILINE | re.DOTALL))
        self.left = [part.splitlines() for part in re.split(r"^\$ ", blocks, flags=re.MULTILINE)[1:]]

    def take(self, fragment):
        """Return the next command, which must contain `fragment`, and the lines that the page shows."""
        command, *lines = self.left.pop(0)
        assert fragment in command
        return command, lines

    def check(self, fragment, code=0):
        """Type the next command on a terminal of 80 columns, and compare its output with the page."""
        command, lines = self.take(fragment)
        shell = [shutil.which("bash"), "-c", f"cd; stty cols 80; {command}"]
        with in_terminal(shell, ENVIRONMENT | self.machine.environment) as terminal:
            assert terminal.finish() == code, terminal.shown
            assert shows(terminal.shown, lines), terminal.shown


@contextmanager
def reading(page, folder, settings="", replaced=None):
    """Provide an open node `nas` and the transcript of a page, all of which the test must type."""
    need("curl", "jq", "stty")
    nas = Machine(folder / "nas")
    nas.environment["XDG_CACHE_HOME"] = str(nas.home / ".cache")
    (nas.home / ".config/dayfly").mkdir(parents=True)
    text = (ROOT / "docs/reference" / page).read_text()
    places = (replaced or {}) | {":8080": f":{nas.port}"}
    text = re.sub("|".join(map(re.escape, places)), lambda found: places[found[0]], text)
    with nas.node:
        nas.restart_with(f'name = "nas"\nhttp = "127.0.0.1:{nas.port}"\npeer = "{nas.peer}"\n{settings}')
        transcript = Transcript(text, nas)
        yield nas, transcript
    assert transcript.left == []


def test_the_examples_of_files_print_what_the_page_shows(tmp_path):
    target = f"127.0.0.1:{free_port()}"
    with reading("files.md", tmp_path, 'files_max = "10MiB"', {"127.0.0.1:7001": target}) as (nas, page):
        nas.type("for text in one two; do echo $text > notes.txt; dayfly send notes.txt; done")
        page.check("--history")
        page.check("--exact")
        page.check("false |", code=1)
        nas.type("dayfly send notes.txt missing.txt", code=2)

        nas.type("mkdir -p project/src; echo 'print(1)' > project/src/a.py; echo hello > project/README")
        nas.type("dayfly send project; echo again >> project/README")
        page.check("send project")
        nas.type("dayfly get project/ -o copy")
        page.check("echo mine")
        page.check("get project/", code=1)

        (nas.home / "big.iso").write_bytes(bytes(11 * 2**20))
        page.check("big.iso", code=1)
        nas.type("echo report > report.pdf")
        page.check("-sT report.pdf")
        page.check("ttl=10m")
        page.check("curl -I")
        page.check("/v1/records/")

        with nas.in_background("dayfly inbox Inbox --prefix notes") as inbox:
            inbox.wait_for('"name": "notes.txt"')
            nas.type("echo mine > Inbox/notes.txt; echo three > notes.txt; dayfly send notes.txt")
            inbox.wait_for(re.search(r"```text\n(dayfly: notes.txt: .*)", page.text)[1])

        nas.restart_with(f'target = "http://{target}/upload"')
        nas.type(f"curl -fsT report.pdf {nas.url}/v1/files/")
        status = f"curl -s '{nas.url}/v1/files/report.pdf?spread' | jq '.targets[0].status'"
        wait_until(lambda: nas.type(status) != "0\n", "the node has given the target up")
        page.check("?spread")


def test_the_examples_of_videos_print_what_the_page_shows(tmp_path):
    need("ffmpeg", "ffprobe")
    broker = f"127.0.0.1:{free_port()}"
    places = {"amqp://127.0.0.1": f"amqp://{broker}", "127.0.0.1:5672": broker, "111": "…"}
    with reading("videos.md", tmp_path, replaced=places) as (nas, page):
        nas.type("ffmpeg -v error -f lavfi -i color=s=1280x720:d=0.2 -c:v mpeg4 holiday.mp4")
        page.check("holiday.mp4 --wait")
        nas.type("echo text > broken.mp4; dayfly send broken.mp4 --wait", code=4)
        page.check("dayfly jobs")
        page.check("?wait=60s")

        command, lines = page.take("dayfly encoder")
        with nas.in_background(command) as encoder:
            wait_until(lambda: shows(encoder.log.read_text(), lines), "the command says why messages wait")
