"""Make up for what Wine 8 lacks."""

import os
import sys

# Under Wine, the time at which a folder was created changes with its content.
del os.stat_result.st_birthtime

# `platform` asks WMI, and Wine aborts. Without this module, it asks in other ways.
sys.modules["_wmi"] = None

import trio._core._io_windows as io  # noqa: E402

# Wine does not know SIO_BSP_HANDLE_SELECT, which trio asks for once at its start (WinError 10045).
ask = io._get_underlying_socket
io._get_underlying_socket = lambda sock, which=None: ask(sock)
