"""Watch a video in a browser, for tests and measurements."""

from playwright.sync_api import Page

from tests.clips import H264, Kind

AUTOPLAY = ("--autoplay-policy=no-user-gesture-required", "--mute-audio")
"""With these options, Chromium plays without a click."""

LONG_FILM = Kind(H264, picture="160x90:rate=5", seconds=100)
"""A film of which a player loads only the beginning."""

WAIT_MS = 60_000


class Viewer:
    """The page `/play/{id}` in a tab. Its scripts use the element with the id `video`."""

    def __init__(self, page: Page, url: str) -> None:
        self.page = page
        page.goto(url)
        self.wait("video.currentTime > 0.3")
        page.evaluate("() => { window.stalls = 0; video.addEventListener('waiting', () => stalls++); }")

    def wait(self, condition: str) -> None:
        """Wait until an expression in JavaScript is true."""
        self.page.wait_for_function(f"() => {condition}", polling=20, timeout=WAIT_MS)

    def value(self, expression: str) -> float:
        """Return the value of an expression in JavaScript."""
        return float(self.page.evaluate(f"() => {expression}"))

    def seek(self, to_s: float) -> None:
        """Jump to a time, and wait until the video plays on from there."""
        self.page.evaluate(f"() => {{ video.currentTime = {to_s}; video.play(); }}")
        self.wait(f"!video.seeking && video.readyState >= 3 && video.currentTime > {to_s} + 0.1")

    def pause(self, at_s: float) -> None:
        """Stop at a time, and wait until its picture is there."""
        self.page.evaluate(f"() => {{ video.pause(); video.currentTime = {at_s}; }}")
        self.wait("!video.seeking && video.readyState >= 3")

    @property
    def loaded_s(self) -> float:
        """Up to which second the video is loaded."""
        return self.value("video.buffered.end(video.buffered.length - 1)")

    @property
    def streams(self) -> bool:
        """Whether the page plays the qualities, and not the original."""
        return bool(self.value("video.currentSrc.startsWith('blob:')"))
