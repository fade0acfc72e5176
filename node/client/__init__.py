"""The Python client: post, list and watch records through any node of a cluster, over HTTP.

    from dayfly import Client

    client = Client("http://127.0.0.1:8080", "http://127.0.0.1:8081")
    client.post("the door is open")
    for record in client.watch(prefix="alerts/"):
        print(record.id, record.raw)

Under asyncio or trio, use `AsyncClient`. It has the same methods as async functions.
"""

from node.client.client import Client
from node.client.progress import WatchState
from node.client.request import BadOption
from node.client.transfer import FileProgress
from node.client.value_watch import ValueWatch
from node.client.watch import Watch
from node.files.views import CopyView, FileView, TargetView
from node.http_client.errors import NodeRefused, NodeUnreachable
from node.media.views import VideoView
from node.reach import Reach
from node.schema.records import ReceivedRecord, RecordPage
from node.schema.results import (
    Check,
    CheckResult,
    Definition,
    Pause,
    PauseReceipt,
    Plan,
    Receipt,
    Run,
    Series,
)
from node.schema.status import CheckDetail, CheckStatus, DestinationStatus, MachineStatus, Status

# Aliases that earlier releases exported.
Record = ReceivedRecord
Page = RecordPage

# The package `dayfly` exports these, and the async classes.
__all__ = [
    "BadOption",
    "Check",
    "CheckDetail",
    "CheckResult",
    "CheckStatus",
    "Client",
    "CopyView",
    "Definition",
    "DestinationStatus",
    "FileProgress",
    "FileView",
    "MachineStatus",
    "NodeRefused",
    "NodeUnreachable",
    "Page",
    "Pause",
    "PauseReceipt",
    "Plan",
    "Reach",
    "Receipt",
    "ReceivedRecord",
    "Record",
    "RecordPage",
    "Run",
    "Series",
    "Status",
    "TargetView",
    "ValueWatch",
    "VideoView",
    "Watch",
    "WatchState",
]
