"""docs/news.md works as printed, with HTTPS and its limited tokens.

Each machine is a home folder on loopback. A script stands in for `ssh`, and a local server for ntfy.sh.
The test starts the nodes in place of `service install`, which `test_first_cluster.py` types.
"""

import json
import re
import shutil
from contextlib import ExitStack

import pytest

from tests.docs.pages import Machine, examples
from tests.processes import ROOT, wait_until
from tests.programs import hook

pytestmark = pytest.mark.heavy

PAGE = (ROOT / "docs/news.md").read_text()
TOKENS_PART, SIGNED_PART = PAGE.split("\n## 8. ")


def blocks(language):
    return re.findall(rf"^```{language}\n(.*?)^```", PAGE, re.MULTILINE | re.DOTALL)


class Agency:
    """The page's machines, and the examples of a part that have not been typed yet."""

    def __init__(self, folder, stack):
        self.machines = {name: Machine(folder / name) for name in ("hq", "north", "desk", "screen")}
        self.hq, self.north, self.desk, self.screen = self.machines.values()
        self.places = {"dayfly service install\n": ""}
        for address, node in (("10.0.1.10", self.hq), ("10.0.2.10", self.north)):
            stack.callback(node.kill)
            (folder / address).symlink_to(node.home)
            self.places[f"{address}:8080"] = f"127.0.0.1:{node.port}"
        self.desk.add_program("ssh", 'cd "../$1" && shift && sh -c "$*"')
        self.left = []

    def take(self, fragment, part=TOKENS_PART):
        """Return the machine and the lines of the example that contains `fragment`."""
        (code,) = [example.code for example in examples(part) if fragment in example.code]
        self.left = [each for each in self.left if each != code]
        for old, new in self.places.items():
            code = code.replace(old, new)
        place, _, lines = code.partition("\n")
        return self.machines[place.removeprefix("# on ")], lines

    def type(self, fragment, part=TOKENS_PART, code=0):
        machine, lines = self.take(fragment, part)
        return machine.type(lines, code)

    def set_up(self, init):
        """Type steps 1 and 2, with this line as `dayfly init`."""
        hq, lines = self.take("dayfly init")
        hq.type(f"{init.strip()} {hq.options}")
        hq.start()
        north, _ = self.take("dayfly join")
        north.type(f"{hq.type(lines.removeprefix('dayfly init')).strip()} {north.options}")
        north.start()
        tokens = self.type("token add").split()
        self.places |= dict(zip(("DESK_TOKEN", "OFFICE_TOKEN", "GYM_TOKEN"), tokens, strict=True))
        self.type("> nodes.crt")


def shows(screen, expected):
    def last():
        return [json.loads(line) for line in re.findall(r"^\{.*\n", screen.log.read_text(), re.MULTILINE)][
            -1:
        ]

    wait_until(lambda: last() == [expected], f"the screen shows {expected}")


def test_a_desk_publishes_corrects_and_withdraws(tmp_path):
    published, corrected = map(json.loads, blocks("json"))
    with ExitStack() as stack:
        agency = Agency(tmp_path, stack)
        agency.left = [example.code for example in examples(TOKENS_PART)]
        desk, office = agency.desk, agency.screen
        agency.set_up("dayfly init")
        (desk.home / "final.jpg").write_bytes(b"\xff\xd8 a photo")
        agency.type("dayfly send")

        for file in (desk.home / "nodes.crt", *(ROOT / "docs/examples").glob("*.mjs")):
            shutil.copy(file, office.home)
        export, start = agency.take("screen.mjs")[1].splitlines()
        office.type(export)
        screen = stack.enter_context(office.in_background(start))
        shows(screen, published)
        with office.in_background(f"DAYFLY_TOKEN={agency.places['GYM_TOKEN']} {start}") as gym:
            sport = {name: text for name, text in published["items"].items() if "/sport/" in name}
            shows(gym, {"trouble": "", "items": sport})
        with office.in_background(f"NODE_EXTRA_CA_CERTS= {start}") as distrustful:
            distrustful.wait_for("self-signed certificate")
        agency.type("curl")
        assert (office.home / "final.jpg").read_bytes() == b"\xff\xd8 a photo"

        (office.home / "consumer.mjs").write_text(*blocks("js"))
        _, consume = agency.take("consumer.mjs")
        with office.in_background(consume) as consumer:
            consumer.wait_for("final.jpg")
        agency.type("dayfly retract")
        shows(screen, corrected)
        with office.in_background(consume) as consumer:
            for line in ("one lane open", "withdrawn news/sport/1002\n", "withdrawn news/sport/final.jpg\n"):
                consumer.wait_for(line)
            assert "is closed" not in consumer.log.read_text()

        url, requests = stack.enter_context(hook())
        agency.places["https://ntfy.sh/TOPIC"] = url
        assert '"name": "north"' in agency.type("notify add").splitlines()[-1]
        desk.type("echo 'exit 3' > import.sh; chmod +x import.sh")
        agency.type("dayfly expect", code=3)
        wait_until(lambda: "ops/import" in str(requests), "the phone has the failure")
        assert agency.left == []

        agency.hq.kill()
        shows(screen, corrected | {"trouble": "isolated"})
        agency.north.kill()
        shows(screen, corrected | {"trouble": "offline"})


def test_only_the_desk_with_its_key_can_publish(tmp_path):
    with ExitStack() as stack:
        agency = Agency(tmp_path, stack)
        agency.type("keygen", SIGNED_PART)
        agency.set_up(agency.take("dayfly init", SIGNED_PART)[1])
        desk, lines = agency.take("--sign", SIGNED_PART)
        publish, withdraw = lines.splitlines()
        desk.type(f"{publish} --wait all")
        agency.north.type("dayfly set news/sport/1003 forged", code=1)
        assert agency.north.type("dayfly get news/sport/1003") == "United lose 0:1"
        desk.type(withdraw)
        assert agency.north.type("dayfly list --prefix news/") == ""
        desk.type("echo true > import.sh; chmod +x import.sh")
        agency.type("dayfly expect")
