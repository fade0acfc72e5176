"""How a message is fitted to a service of Apprise: priority, subject, length and markup.

Apprise knows the limits of each service, and escapes most markup. `SERVICES` has what it leaves open.
Apprise's process imports this module for each message, so it imports little.
"""

import re
from collections.abc import Callable
from typing import Final, NamedTuple

from node.inputs.output import shorten


class Service(NamedTuple):
    """What Dayfly adds to Apprise for one service.

    Attributes:
        priorities: the values of the URL's `priority` for the priorities 1 to 5.
        emergency: the beginnings of those values that a recovery never has.
        options: parameters for a URL that does not set them.
        options_unless: parameters with which a URL gets none of the `options`.
        reads_markdown: it takes each text for Markdown.
    """

    priorities: tuple[str, ...] = ()
    emergency: tuple[str, ...] = ()
    options: tuple[tuple[str, str], ...] = ()
    options_unless: tuple[str, ...] = ()
    reads_markdown: bool = False


_GOTIFY: Final = Service(("low", "moderate", "normal", "high", "emergency"), ("e", "10"))
NTFY: Final = Service(("min", "low", "default", "high", "max"), ("ma", "urgent", "e", "5"))
# By default, Apprise adds a plain message or a recovery to an alert that it remembers, and else drops it. A
# new process remembers none.
_OPSGENIE: Final = Service(options=(("action", "new"),))
SERVICES: Final = {
    # Pushover repeats an emergency until somebody acknowledges it, so only the URL asks for one.
    "pover": Service(("low", "moderate", "normal", "high", "high"), ("e", "2")),
    "gotify": _GOTIFY,
    "gotifys": _GOTIFY,
    "ntfy": NTFY,
    "ntfys": NTFY,
    "opsgenie": _OPSGENIE,
    "jira": _OPSGENIE,
    # Only an embed has a colour, and Apprise makes one for this format. But `flags` can hide all embeds, and
    # `tts` does not read them aloud.
    "discord": Service(
        options=(("format", "markdown"), ("fields", "no")),
        options_unless=("flags", "tts"),
        reads_markdown=True,
    ),
}

_SUBJECT_CHARS_MAX: Final = 120

# Apprise escapes neither a chat's mentions, nor RFC 2047 in the subject of a mail. A space of zero width
# after their first character keeps them text.
_NO_WIDTH: Final = "\N{ZERO WIDTH SPACE}"
_MENTION: Final = re.compile(r"(?<!\w)@(?=(?:everyone|here|channel|all|room)\b)|<(?=@[!&]?\d)")

_LINK_OR_MARKDOWN: Final = re.compile(
    r"(?P<link>https?://[^\s<]+)"
    r"|[\\*_~`|<>#\[\]]"
    r"|(?<!\S)-(?=[ #])|(?<=\d)\.(?= )"  # the item of a list, or small print
    r"|:(?=\w+:)"  # the name of an emoji
)


class Content(NamedTuple):
    """What a person reads. With `keeps_end`, a cut leaves out the middle of the text, and not its end."""

    title: str
    text: str
    link: str = ""
    keeps_end: bool = False


class Limits(NamedTuple):
    """How many characters a service takes. With `is_shared`, the title counts against `text_chars` too."""

    title_chars: int
    text_chars: int
    is_shared: bool = False


def service_of(url: str) -> Service:
    return SERVICES.get(url.partition(":")[0].lower(), Service())


def option_in(url: str, *names: str) -> str:
    """Return the value of the URL's last parameter with one of these names, in lower case, or ""."""
    values = re.findall(rf"[?&](?:{'|'.join(names)})=([^&]*)", url.lower())
    return values[-1] if values else ""


def with_options(url: str, priority: int, *, is_recovery: bool) -> str:
    """Return the URL with the message's priority and the service's options, where it sets none itself."""
    service = service_of(url)
    added = []
    if not any(option_in(url, name) for name in service.options_unless):
        added = [f"{name}={value}" for name, value in service.options if not option_in(url, name)]
    own_priority = option_in(url, "priority")
    is_too_loud = is_recovery and own_priority.startswith(service.emergency)
    if service.priorities and (not own_priority or is_too_loud):
        added.append(f"priority={service.priorities[priority - 1]}")  # Apprise takes the last of a name
    if not added:
        return url
    return url + ("&" if "?" in url else "?") + "&".join(added)


def fitted(content: Content, service: Service, limits: Limits, *, is_mail: bool) -> tuple[str, str]:
    """Return the title and the text with its link: escaped, and cut to the limits."""
    escape = _without_markdown if service.reads_markdown else _without_mentions
    title = content.title
    if is_mail and not title.strip():
        title = shorten(content.text.strip().partition("\n")[0], _SUBJECT_CHARS_MAX)
    title = " ".join(title.split()).replace("=?", f"={_NO_WIDTH}?")
    title = _cut_escaped(title, limits.title_chars, escape, keeps_end=False)
    room = limits.text_chars
    if limits.is_shared and title:
        room -= len(title) + len("\r\n")
    link = f"\n{escape(content.link)}" if content.link else ""
    text_chars_min = min(len(content.text), room // 4)
    if len(link) > room - text_chars_min:  # half a link would mislead
        link = ""
    return title, _cut_escaped(content.text, room - len(link), escape, keeps_end=content.keeps_end) + link


def _cut_escaped(text: str, chars_max: int, escape: Callable[[str], str], *, keeps_end: bool) -> str:
    """Return as much of the text as has at most `chars_max` once it is escaped."""
    chars = min(len(text), chars_max)
    while chars > 0:
        escaped = escape(shorten(text, chars, keeps_end=keeps_end))
        if len(escaped) <= chars_max:
            return escaped
        chars = chars * chars_max // len(escaped)
    return ""


def _without_mentions(text: str) -> str:
    return _MENTION.sub(rf"\g<0>{_NO_WIDTH}", text)


def _without_markdown(text: str) -> str:
    """Escape Discord's Markdown. Apprise's own escapes would break the links in a text.

    Apprise also turns each `@name` of an embed into a mention, even that in an address.
    """

    def escaped(match: re.Match[str]) -> str:
        if match["link"]:
            return match["link"].replace("@", "%40")
        return f"\\{match[0]}"

    return _LINK_OR_MARKDOWN.sub(escaped, text).replace("@", f"@{_NO_WIDTH}")
