"""File content on disk, verified chunk by chunk. `node/apps/files` decides which files to keep."""

from storage.files.batch import save_whole
from storage.files.blob import Blob, Damaged
from storage.files.blob_store import BlobStore, NoSpace, Reservation
from storage.files.spool import Spool

__all__ = ["Blob", "BlobStore", "Damaged", "NoSpace", "Reservation", "Spool", "save_whole"]
