"""What is wrong with a new destination, and the line to type instead.

A URL is a secret, so these lines have placeholders such as TOPIC for all but its scheme and host.
"""

import re
import shlex
from collections.abc import Iterable, Iterator
from typing import Final
from urllib.parse import unquote_plus, urlsplit

from msgspec.structs import replace

from node.apps.alerts.notify.rule import Rule
from node.apps.alerts.notify.services import option_in
from node.inputs.duration import duration_s, duration_text
from node.inputs.priority import PRIORITIES

# URLs that a service shows for its own JSON, and the URLs that send what it expects.
_NATIVE_URLS: Final = (
    ("Slack", r"hooks\.slack\.com/services/", "slack://T000/B000/XXXX"),
    ("Discord", r"(\w+\.)?discord(app)?\.com/api/(v\d+/)?webhooks/", "discord://WEBHOOK_ID/WEBHOOK_TOKEN"),
    ("Telegram", r"api\.telegram\.org/bot", "tgram://BOT_TOKEN/CHAT_ID"),
)

_NTFY_SH: Final = "ntfy.sh"
_DELAY_NAMES: Final = ("x-delay", "delay", "x-at", "at", "x-in", "in")
# The alarm of a heartbeat should wait for so many of them. ntfy schedules at most three days ahead.
_BEATS: Final = 3
_DELAY_MS_MAX: Final = 3 * 86_400_000

# Apprise's schemes whose receivers are programs.
_FOR_PROGRAMS: Final = ("json", "form", "xml", "mqtt")

_PLAIN_PASSWORD: Final = re.compile(
    r"^[^/]*//[^/?#@:]*:(?!\d+[/?])[^@]*[/?#][^@]*(?<!/)@"  # USER:PASS#WORD@, but not HOST:PORT/…@
    r"|^[^/]*//[^/?#]*@[^/?#]*#[^/]*@"  # USER:P@SS#WORD@
    r"|[?&]pass(word)?=[^&]*&[^=&]*(&|$)"  # ?pass=PASS&WORD
)


def encoding_fix(url: str) -> str:
    """Return what to do about a URL that has failed, if its password seems to need encoding, or ""."""
    if not _PLAIN_PASSWORD.search(url):
        return ""
    return "percent-encode the password: write %23 for #, %2F for /, %3F for ?, %26 for & and %40 for @"


def native_url_fix(rule: Rule) -> str:
    """Return what to type instead of a chat's URL whose test has failed, or ""."""
    for found, url in _unreliable_url(rule):
        return f"{found}; type:\n{_add_line(rule, url)}"
    for service, url in _native_url(rule):
        return f"{service} does not take a webhook's JSON, so type:\n{_add_line(rule, url)}"
    return ""


def is_ntfy_answer(body: bytes) -> bool:
    return b'"event":"message"' in body.replace(b" ", b"")


def warnings(
    rule: Rule, alarms: Iterable[tuple[str, int]], rules: Iterable[Rule], *, answers_as_ntfy: bool
) -> Iterator[str]:
    """Yield what is wrong with a rule that was added. All lines but the first of each are commands.

    `alarms` has the name of each check, and the priority of its alarm. `rules` are those of the cluster.
    """
    is_ntfy = answers_as_ntfy or _is_ntfy(rule)
    for service, url in _native_url(rule):
        yield _instead(rule, f"{service} will refuse the JSON that an https:// URL gets", url)
    for found, url in _unreliable_url(rule):
        yield _instead(rule, found, url)
    if rule.every_ms:
        if found := _false_alarm(rule, is_ntfy=is_ntfy) or _shared_topic(rule, rules):
            yield _instead(rule, found, _heartbeat_url(rule, is_ntfy=is_ntfy))
    elif rule.is_webhook and is_ntfy:
        found = "this is an ntfy server, and the phone will show each alert as raw JSON"
        yield _instead(rule, found, f"{_ntfy_origin(rule)}/TOPIC")
    elif is_ntfy and _has_sequence_id(rule):
        found = "the URL has a sequence id, so on Android each alert replaces the last one without a sound"
        yield _instead(rule, found, f"{_ntfy_origin(rule)}/TOPIC")
    unfiltered = replace(rule, min_priority=1)
    levels = [level for name, level in alarms if unfiltered.takes(name, level, True)]
    if levels and max(levels) < rule.min_priority:
        level = PRIORITIES[rule.min_priority - 1]
        found = f"no check was given --priority {level} or above, so {rule.name} gets no alarm of a check"
        yield _instead(unfiltered, found, "URL")


def has_alarm_at_ntfy(rule: Rule) -> bool:
    """Return whether the rule's heartbeats keep one message scheduled at what is known to be ntfy."""
    return bool(rule.every_ms) and _is_ntfy(rule) and _is_replaced(rule) and bool(_delay(rule))


def alarm_warning(rule: Rule, error: str) -> str:
    """Return the warning for a removed rule whose service will now ring, or "".

    `error` says why an alarm at ntfy could not be cancelled.
    """
    if has_alarm_at_ntfy(rule):
        return f"its last alarm is still scheduled, and will ring once: {error}" if error else ""
    if rule.every_ms and _delay(rule):
        return "its last alarm is still scheduled, and will ring"
    if rule.every_ms and rule.is_webhook and not _is_ntfy(rule):
        return f"{rule.shown_url} gets no more heartbeats, and will ring; pause or delete the check there"
    return ""


def _native_url(rule: Rule) -> list[tuple[str, str]]:
    """Return the service and the right URL for it, if the rule has a chat's own URL."""
    return [
        (name, url) for name, start, url in _NATIVE_URLS if re.match(f"https?://{start}", rule.url.lower())
    ]


def _unreliable_url(rule: Rule) -> Iterator[tuple[str, str]]:
    """Yield the fault and a better URL, if Apprise would have to remember something between messages."""
    scheme, _, rest = rule.url.lower().partition("://")
    authority, _, path = rest.partition("?")[0].partition("/")
    if scheme in ("tgram", "telegram") and not path.strip("/") and not option_in(rule.url, "to"):
        found = "the URL names no chat, so alerts go to whoever has lately written to the bot, or to nobody"
        yield found, "tgram://BOT_TOKEN/CHAT_ID"
    # With any other mode, the password is the token of a webhook.
    if scheme in ("matrix", "matrixs") and option_in(rule.url, "mode") in ("", "off"):
        user, _, password = authority.rpartition("@")[0].partition(":")
        if (user or option_in(rule.url, "user")) and (password or option_in(rule.url, "pass", "password")):
            found = "each message logs in anew, and after a few the server refuses this user for minutes"
            yield found, f"{scheme}://ACCESS_TOKEN@HOST/#ROOM"


def _shared_topic(heartbeat: Rule, rules: Iterable[Rule]) -> str:
    """Return why the heartbeat needs an ntfy topic of its own, or "".

    A phone that was offline asks for what ntfy has stored after its last message. If that message is an
    alert, the heartbeat's alarm may have been stored earlier.
    """
    if not _is_ntfy(heartbeat):
        return ""
    for other in rules:
        if not other.every_ms and _is_ntfy(other) and _ntfy_topic(other) == _ntfy_topic(heartbeat):
            return f"the heartbeat shares its topic with {other.name}, so an offline phone can miss its alarm"
    return ""


def _false_alarm(rule: Rule, *, is_ntfy: bool) -> str:
    """Return why the rule's heartbeats ring although all is well, or ""."""
    every = duration_text(rule.every_ms)
    rings = f'"no word from …" will ring every {every} while all is well'
    if not is_ntfy:
        is_for_program = rule.is_webhook or rule.url.lower().startswith(_FOR_PROGRAMS)
        return "" if is_for_program else f"{rings}, because this service shows each heartbeat"
    if not _delay(rule):
        return f"{rings}, because the URL has no delay"
    if not _is_replaced(rule):
        return f"{rings}, because no heartbeat replaces the one before"
    try:
        delay_ms = duration_s(_delay(rule), float("inf")) * 1000
    except ValueError:  # ntfy also reads times such as "tomorrow, 10am"
        return ""
    if delay_ms <= rule.every_ms:
        return f"{rings}, because the URL's delay is not longer than --every"
    return ""


def _heartbeat_url(rule: Rule, *, is_ntfy: bool) -> str:
    delay_ms = _BEATS * rule.every_ms
    if delay_ms > _DELAY_MS_MAX:
        return "https://hc-ping.com/UUID"
    origin = _ntfy_origin(rule) if is_ntfy else f"ntfy+https://{_NTFY_SH}"
    minutes, seconds = divmod(delay_ms // 1000, 60)
    delay = f"{delay_ms // 1000}s" if seconds else f"{minutes}m"
    return f"{origin}/OTHER_TOPIC/house?in={delay}"


def _is_ntfy(rule: Rule) -> bool:
    """Return whether the URL itself shows that Dayfly speaks to ntfy, and not through Apprise."""
    return rule.url.lower().startswith("ntfy+") or (
        rule.is_webhook and urlsplit(rule.url).hostname == _NTFY_SH
    )


def _is_replaced(rule: Rule) -> bool:
    """Return whether a heartbeat replaces the one before on ntfy. Only `ntfy+` gives it a sequence id."""
    return not rule.is_webhook or _has_sequence_id(rule)


def _has_sequence_id(rule: Rule) -> bool:
    return "/" in urlsplit(rule.url).path.strip("/")


def _ntfy_topic(rule: Rule) -> str:
    topic = urlsplit(rule.url).path.strip("/").partition("/")[0]
    return f"{_ntfy_origin(rule)}/{topic}"


def _delay(rule: Rule) -> str:
    return unquote_plus(option_in(rule.url, *_DELAY_NAMES))


def _ntfy_origin(rule: Rule) -> str:
    return f"ntfy+{rule.shown_url.removeprefix('ntfy+')}"


def _instead(rule: Rule, found: str, url: str) -> str:
    return f"{found}; to change that, type:\ndayfly notify remove {rule.name}\n{_add_line(rule, url)}"


def _add_line(rule: Rule, url: str) -> str:
    words = ["dayfly", "notify", "add", rule.name]
    for prefix in rule.prefixes:
        words += ["--prefix", prefix]
    if rule.min_priority > 1:
        words += ["--min-priority", PRIORITIES[rule.min_priority - 1]]
    if rule.every_ms:
        words += ["--every", duration_text(rule.every_ms)]
    if rule.secret and url == "URL":  # it stays a webhook
        words += ["--secret", "SECRET"]
    return shlex.join([*words, url])
