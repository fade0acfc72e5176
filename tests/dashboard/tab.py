"""A browser tab with the dashboard of one node, and the errors that happened in it."""

from typing import Self

from playwright.sync_api import ConsoleMessage, Locator, Page, Request, WebSocket, expect

FOLLOWS_MS = 15_000
"""How long to wait for something to appear. This is long because the machine may be busy with other tests."""

expect.set_options(timeout=FOLLOWS_MS)  # it ignores the default of the page

BROWSER_SAYS = (
    "ERR_CONNECTION_REFUSED",
    "ERR_CONNECTION_RESET",
    "ERR_EMPTY_RESPONSE",
    "ERR_SOCKET_NOT_CONNECTED",
    "WebSocket connection to",
)
"""Messages that a browser writes to its console when a node stops. No script can prevent them."""

WATCH_LONG_TASKS = """
window.longTasks = [];
new PerformanceObserver(list => longTasks.push(...list.getEntries().map(e => Math.round(e.duration))))
    .observe({type: "longtask", buffered: true});
"""


class Tab:
    """A browser tab that shows the dashboard of one node.

    Attributes:
        socket: the newest WebSocket of the page.
        troubles: errors in this tab. If there are any, the test fails.
        node_goes: set by tests that stop the node. Connection errors are then allowed.
        refusals: set by tests whose posts are refused. Errors about a 4xx status are then allowed.
        console_counts: whether warnings and errors in the console fail the test.
    """

    def __init__(self, page: Page, url: str) -> None:
        self.page = page
        self.url = url
        self.socket: WebSocket | None = None
        self.troubles: list[str] = []
        self.node_goes = False
        self.refusals = False
        self.console_counts = True
        page.set_default_timeout(FOLLOWS_MS)
        page.on("console", self._console)
        page.on("pageerror", lambda error: self.troubles.append(f"a script failed: {error}"))
        page.on("request", self._request)
        page.on("websocket", self._websocket)
        page.add_init_script(WATCH_LONG_TASKS)

    def open(self, address: str = "/") -> Self:
        """Load the page and wait until it shows live data."""
        self.page.goto(self.url + address)
        self.follows()
        return self

    def follows(self) -> None:
        """Wait until the page is connected and has data about its node."""
        self.page.wait_for_function(
            "() => !['wait', 'lost'].includes(document.getElementById('health').dataset.state)"
            " && document.body.dataset.opens !== 'unknown'"
        )

    def close(self) -> None:
        """Close the tab.

        Tests do this before they stop the node, because the page would report a lost connection.
        """
        if not self.page.is_closed():
            self.page.close()

    def open_form(self) -> None:
        """Unfold the form for posting, which wide screens fold beside checks."""
        if self.page.is_visible("#post-open[aria-expanded=false]"):
            self.page.click("#post-open")

    def post(self, raw: str, id: str = "") -> str:
        """Post a record with the form on the page. Return the result that the page shows."""
        self.open_form()
        self.page.fill("#post-raw", raw)
        self.page.fill("#post-id", id)
        self.page.click("#post-send")
        self.page.wait_for_function(
            "() => !['', 'Posting …'].includes(document.getElementById('post-result').textContent)"
        )
        return self.page.inner_text("#post-result")

    def view(self, name: str) -> None:
        """Choose a view in the bar, which only narrow screens have."""
        if self.page.is_visible("#views"):
            self.page.click(f"#views [data-view={name}]")

    def row(self, id: str) -> Locator:
        """Find the rows whose id contains this text."""
        return self.page.locator(".row").filter(has=self.page.locator(".id", has_text=id))

    def wait_rows(self, id: str, count: int) -> None:
        """Wait until this many rows have an id that contains this text."""
        expect(self.row(id)).to_have_count(count)

    def _console(self, message: ConsoleMessage) -> None:
        if message.type not in ("error", "warning"):
            return
        if not self.console_counts:
            return
        if self.node_goes and any(words in message.text for words in BROWSER_SAYS):
            return
        if self.refusals and "the server responded with a status of 4" in message.text:
            return
        self.troubles.append(f"{message.type}: {message.text}")

    def _websocket(self, socket: WebSocket) -> None:
        self.socket = socket
        self._check_host(socket.url.replace("ws://", "http://"))

    def _request(self, request: Request) -> None:
        self._check_host(request.url)

    def _check_host(self, url: str) -> None:
        if not url.startswith(f"{self.url}/"):
            self.troubles.append(f"asked another host: {url[:200]}")
