"""Wine 8 does not know SIO_BSP_HANDLE_SELECT, which trio asks for once at its start (WinError 10045)."""

import trio._core._io_windows as io

ask = io._get_underlying_socket
io._get_underlying_socket = lambda sock, which=None: ask(sock)
