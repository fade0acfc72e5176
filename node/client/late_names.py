"""The public names that `node.client` imports at their first use, because `dayfly post` needs none."""

from node.client.progress import WatchState
from node.client.transfer import FileProgress
from node.client.watching.value_watch import ValueWatch
from node.client.watching.watch import Watch
from node.schema.files import CopyView, FileView, TargetView
from node.schema.media import VideoView
from node.schema.status import CheckDetail, CheckStatus, DestinationStatus, MachineStatus, Status

__all__ = [
    "CheckDetail",
    "CheckStatus",
    "CopyView",
    "DestinationStatus",
    "FileProgress",
    "FileView",
    "MachineStatus",
    "Status",
    "TargetView",
    "ValueWatch",
    "VideoView",
    "Watch",
    "WatchState",
]
