"""What `send` and `get` print about a folder."""

import json
import os
import sys
from collections import Counter
from contextlib import suppress
from datetime import datetime
from pathlib import Path

import click
import msgspec

from dayfly.cli.folders.batch import count_files
from dayfly.cli.folders.getting import SavedFolder
from dayfly.cli.folders.inbox_state import state_path
from dayfly.cli.folders.sending import SentFolder
from dayfly.cli.reach_words import tell_lost
from dayfly.cli.table import byte_size
from dayfly.client.transfer import file_path
from node.inputs.names import join_names, plain
from node.process.terminal import tell

_NAMED_MAX = 3


def warn_if_inbox(root: Path) -> None:
    resolved = Path(os.path.realpath(root))
    with suppress(OSError, RuntimeError):  # a user without a home folder has no inbox
        if state_path(resolved).exists():
            effect = (
                f"unless its --prefix leaves them out, it saves these files again in {root / resolved.name}"
            )
            tell(f"warning: {root} is the folder of an inbox; {effect}")


def print_sent(outcome: SentFolder, as_json: bool) -> None:
    for path, why in sorted(outcome.problems.items()):
        tell(f"left out {path}: {why}")
    if outcome.returned:
        tell(f"retracted before, and now sent again: {_some(outcome.returned)}")
    if outcome.orphans:
        tell(
            f"no longer in the folder, but on the nodes until expired or retracted: {_some(outcome.orphans)}"
        )
    files = [file for _, file in outcome.files.values()]
    tell_lost(next((f.reach for f in files if f.reach and f.reach.lost), None), "may not get the files")
    for warning in {file.warning for file in files if file.warning}:
        tell(f"warning: {warning}")
    if as_json:
        for name, (result, file) in sorted(outcome.files.items()):
            more = {"url": file.nodes[0].http + file_path(file.id), "path": name, "result": result}
            sys.stdout.write(json.dumps(msgspec.to_builtins(file) | more) + "\n")  # `echo` flushes each line
        sys.stdout.flush()
    elif files and outcome.stop is None:
        results = Counter[str](result for result, _ in outcome.files.values())
        size = sum(file.size for result, file in outcome.files.values() if result != "unchanged")
        least = min((file.reach for file in files if file.reach), key=lambda reach: reach.ok - reach.of)
        expires = datetime.fromtimestamp(min(file.expires_at for file in files) / 1000)
        summary = _summary(outcome.prefix, results, size)
        replaced = [file for file in files if file.replaces]
        if replaced:
            summary += f"; {len(replaced):,} replaced"
        click.echo(summary)
        click.echo(f"on {least.ok} of {least.of} nodes; the first expires {expires:%a %H:%M:%S}")
    if outcome.stop is not None:
        tell(f"stopped after {len(files):,} of {count_files(outcome.count)}; the same command sends the rest")


def print_saved(saved: SavedFolder, root: Path, count: int, on_terminal: bool) -> None:
    for name, why in sorted(saved.problems.items()):
        if name not in saved.told:
            tell(f"left out {name}: {why}")
    if saved.stop is not None:
        tell(
            f"stopped after {saved.results.total():,} of {count_files(count)}; the same command gets the rest"
        )
    elif on_terminal and saved.results:
        click.echo(_summary(str(root), saved.results, saved.size) + ", SHA-256 checked")


def _summary(name: str, results: Counter[str], size: int) -> str:
    counts = ", ".join(f"{count_files(results[result])} {result}" for result in sorted(results))
    if size:
        counts += f", {byte_size(size)} transferred"
    return f"{plain(name)}  {counts}"


def _some(names: list[str]) -> str:
    return join_names(sorted(names), _NAMED_MAX)
