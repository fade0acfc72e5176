"""The line that says whether everything is fine. No I/O and no clock."""

from collections import Counter
from collections.abc import Sequence
from typing import Final, NamedTuple

from node.schema.status import CheckStatus, DestinationStatus, MachineStatus

# Longer lists of names are counted instead.
_NAMES_CHARS_MAX: Final = 24


class Condition(NamedTuple):
    """What keeps a node from vouching for its rows. It counts for every client, whatever that may read.

    Attributes:
        is_cut_off: it has lost all watched machines, or has never reached its cluster.
        has_lost_entries: its saved registry was damaged, so rows may be missing.
        troubles: the name of a machine and a few words, for each trouble that `refuses_posts` does not tell.
    """

    name: str
    is_ready: bool = True
    refuses_posts: bool = False
    is_cut_off: bool = False
    has_lost_entries: bool = False
    troubles: Sequence[tuple[str, str]] = ()


def summarize(
    node: Condition,
    checks: Sequence[CheckStatus],
    machines: Sequence[MachineStatus],
    destinations: Sequence[DestinationStatus],
    starting: Sequence[str] = (),
    silent: int = 0,
) -> tuple[bool, str]:
    """Return whether all is fine, and the line.

    `starting` names the destinations without a sender so far. `silent` counts the checks whose alarms no node
    can sign.
    """
    if not node.is_ready:  # its rows may be outdated, and it has not reached the other machines yet
        return False, f"{node.name} is catching up"
    states = Counter(check.state for check in checks)
    wrong = [f"{states[state]} {state}" for state in ("failed", "late") if states[state]]
    if silent:
        wrong.append(f"{_counted(silent, 'check')} cannot ring")
    if down := [machine.name for machine in machines if machine.state == "down"]:
        wrong.append(f"{_named(down, 'machine')} down")
    if failing := [each.name for each in destinations if each.state == "failing"]:
        wrong.append(f"{_named(failing, 'destination')} failing")
    if starting:
        wrong.append(f"{_named(starting, 'destination')} not sending yet")
    if node.refuses_posts:
        wrong.append(f"{node.name} refuses posts")
    # A client hears only of the machines that it may read, and a pause holds for their troubles too.
    up = {machine.name for machine in machines if machine.state == "up"}
    names_by_trouble: dict[str, list[str]] = {}
    for name, words in node.troubles:
        if name in up or name == node.name:
            names_by_trouble.setdefault(words, []).append(name)
    wrong += [f"{_named(names, 'machine')} {words}" for words, names in names_by_trouble.items()]
    if node.has_lost_entries:
        wrong.append(f"{node.name} has a damaged registry")
    if node.is_cut_off and len(down) != 1:  # of two machines, the other is the likelier cause
        wrong.append(f"{node.name} may be cut off")
    if wrong:
        return False, ", ".join(wrong)
    if not checks and not any(machine.watched and not machine.own for machine in machines):
        return True, "Nothing is watched yet"
    counts = ((len(checks), "check"), (len(machines), "machine"))
    line = "All fine: " + ", ".join(_counted(count, noun) for count, noun in counts if count)
    paused = states["paused"] + sum(machine.state == "paused" for machine in machines)
    return True, f"{line} ({paused} paused)" if paused else line


def _named(names: Sequence[str], noun: str) -> str:
    text = " and ".join(names)
    return text if len(names) <= 2 and len(text) <= _NAMES_CHARS_MAX else _counted(len(names), noun)


def _counted(count: int, noun: str) -> str:
    return f"1 {noun}" if count == 1 else f"{count} {noun}s"
