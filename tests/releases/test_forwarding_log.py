"""A node from before 0.4.0 reads the tickets and receipts of this release, so both can share the sending."""

import json
import subprocess
import sys

import msgspec
import pytest

from node.apps.alerts.notify.notification_log import Delivered, Ticket
from node.apps.alerts.notify.rate_limit import OTHERS, category_for
from tests.releases.wheels import unpack

pytestmark = pytest.mark.heavy

READ = """
import sys, msgspec
from dayfly.node.notify.notes import Note
sys.stdout.buffer.write(msgspec.json.encode(msgspec.json.decode(sys.stdin.read(), type=list[Note])))
"""


def test_the_earlier_release_reads_a_ticket_and_a_receipt_with_later_fields(tmp_path):
    ticket = Ticket("a", "nas", 1, 2, error="503", refusals=3, item=b"key", item_refusals=1)
    receipt = Delivered("a", 5, b"key", category=category_for(OTHERS, 5), level=2.0)
    done = subprocess.run(
        [sys.executable, "-c", READ],
        input=msgspec.json.encode([ticket, receipt]),
        cwd=unpack(tmp_path, "0.4.0.dev0"),
        capture_output=True,
        check=True,
    )
    assert json.loads(done.stdout) == [
        {"type": "ticket", "node": "a", "name": "nas", "taken": 1, "issued": 2, "error": "503"},
        {"type": "receipt", "node": "a", "at": 5, "keys": "a2V5", "lane": "others-5", "heat": 2.0},
    ]
