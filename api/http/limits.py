"""The limits of the HTTP server. A name ends with its unit."""

from dataclasses import dataclass

KIB = 1024
MIB = 1024 * 1024

# A larger answer may not fit into the socket's buffer, so a slow reader keeps its connection busy.
SMALL_ANSWER_BYTES_MAX = 64 * KIB


@dataclass(frozen=True, slots=True)
class HttpLimits:
    """The limits of one HTTP server. The server refuses requests and closes connections that exceed them."""

    # Enough for a dashboard, some publishers and a few hundred subscribers; 32 MiB at 64 KiB of buffers each.
    # `fit_to_files` may lower it.
    connections_max: int = 512

    # So that one machine cannot take them all. A browser opens 6. With `requests_max`, an address may have
    # more while fewer than half of those are open.
    connections_per_address_max: int = 64

    # Then 431. Browsers send about 20.
    headers_max: int = 100

    # With the request line; then 431. Browsers may send 4 KiB of cookies of other programs on `localhost`.
    header_bytes_max: int = 16 * KIB

    # Then 413. A record of 1 MiB takes 6 MiB if its JSON escapes every byte.
    body_bytes_max: int = 8 * MIB

    # All bodies in memory; then 503. Without it, 512 clients could pin 4 GiB. One address gets `share_of` it.
    bodies_bytes_max: int = 64 * MIB

    # For a body; then 408. Its bytes extend this at the rate of `upload_timeout_s`. A timeout for each read
    # would let a client send one byte a second for ever.
    body_timeout_s: float = 15.0

    # Further uploads wait. Each keeps about 5 MiB in memory, and more do not make a disk faster.
    uploads_max: int = 12

    uploads_per_address_max: int = 9  # `share_of` them

    # For each 64 KiB; the whole upload has no limit. A program that writes into a pipe, such as tar, may
    # pause.
    upload_timeout_s: float = 30.0

    # Further downloads wait. Half of all connections, so that clients can still post.
    downloads_max: int = 256

    downloads_per_address_max: int = 192  # `share_of` them

    # TLS needs two round trips, which take a second over a satellite. A Java program that has just started
    # needs seconds for the handshakes of a large pool.
    handshake_timeout_s: float = 10.0

    # For the whole head, which usually fits into one or two packets. Also the longest wait for a slot.
    head_timeout_s: float = 10.0

    # For each 64 KiB of a response; then the client is cut off. A proxy's socket buffers take hundreds of
    # kilobytes at once, and then nothing until a client on a slow link has read them.
    write_timeout_s: float = 60.0

    # A request fails if it crosses the close, so this must not be a usual period of senders. It also outlasts
    # the minute for which nginx keeps a connection.
    keep_alive_timeout_s: float = 75.0

    # How long a request may go on after its client has gone, and how long input is drained after the last
    # response (RFC 9112 section 9.6).
    linger_timeout_s: float = 5.0

    # For the response to a client that has closed its sending side. A post may wait 60 s for other nodes.
    # Restarts whenever the client accepts data.
    half_closed_timeout_s: float = 65.0

    # Discarded after an early response. Some clients send their whole body before they read.
    drain_bytes_max: int = 32 * MIB

    # For open requests at shutdown. The whole node has 5 s to stop.
    graceful_timeout_s: float = 3.0

    # TCP_USER_TIMEOUT (RFC 5482): how long sent data may stay unacknowledged. The kernel's default is a
    # quarter of an hour. It also ends a connection whose window stays closed, so it must not be shorter than
    # `write_timeout_s`.
    vanished_timeout_s: float = 60.0

    # A larger message closes the WebSocket.
    websocket_message_bytes_max: int = MIB + 64 * KIB

    # Home routers forget a silent connection after 30 to 60 s. A client that is silent for a whole interval
    # in the middle of a message is disconnected.
    websocket_ping_interval_s: float = 20.0

    # For the slot of an upload or download, and for the memory of a large body or answer; then 429 or 503.
    # Shorter than the 30 s after which a node gives up on a silent target.
    upload_wait_s: float = 20.0

    # Files and fields of a multipart form; then 413.
    form_parts_max: int = 1000

    # For a file that is posted to an ntfy topic; then 413. The same as in ntfy. 0 refuses all.
    attachment_bytes_max: int = 15 * MIB

    # All messages that are half received or not yet handled; then close code 1013.
    websocket_bytes_max: int = 64 * MIB

    # Connections that follow no feed, and so may hold a request. If set, `connections_per_address_max` also
    # counts only these.
    requests_max: int | None = None
