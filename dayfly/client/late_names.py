"""The public names that `dayfly.client` imports at their first use, because `dayfly post` needs none."""

from dayfly.client.progress import WatchState
from dayfly.client.transfer import FileProgress
from dayfly.client.watching.value_watch import ValueWatch
from dayfly.client.watching.watch import Watch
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
