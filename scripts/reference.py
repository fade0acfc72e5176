"""Write the references of Python and of the commands, and the page of limits into docs/reference.

.venv/bin/python scripts/reference.py

The Python reference comes from the signatures and docstrings, and that of the commands from `--help`. The
limits come from `limits.md.in`, in which `{module:NAME}` stands for a constant, and `{http:field}` or
`{feeds:field}` for a default of `HttpLimits` or `FeedLimits`. A unit may follow, as in
`{validator:RAW_BYTES_MAX MiB}`.
"""

import ast
import inspect
import re
import sys
from collections.abc import Iterator
from copy import copy
from pathlib import Path
from pkgutil import resolve_name
from textwrap import dedent, fill

import click

ROOT = Path(__file__).resolve().parent.parent
sys.path.insert(0, str(ROOT))

import dayfly  # noqa: E402
from api import FeedLimits, HttpLimits  # noqa: E402
from dayfly.cli.commands import SECTIONS  # noqa: E402
from dayfly.cli.main import cli  # noqa: E402
from dayfly.cli.running.command import COMMON_OPTIONS  # noqa: E402
from node.settings.config import AUTO_CONNECTIONS_MAX, AUTO_REQUESTS_MAX  # noqa: E402
from node.settings.table import SETTINGS  # noqa: E402

WIDTH = 110
CONNECTION_OPTIONS = ("--node", "--user", "--token", "--ca")
UNITS = {"KiB": 1 << 10, "MiB": 1 << 20, "TiB": 1 << 40}
HTTP_LIMITS = HttpLimits(AUTO_CONNECTIONS_MAX, requests_max=AUTO_REQUESTS_MAX)
DEFAULTS = {"http": HTTP_LIMITS, "feeds": FeedLimits.within(HTTP_LIMITS)}
Function = ast.FunctionDef | ast.AsyncFunctionDef


def limits() -> str:
    template = (ROOT / "scripts/limits.md.in").read_text()
    return re.sub(r"\{([\w.]+):(\w+)(?: (\w+))?\}", lambda found: figure(*found.groups()), template).strip()


def figure(owner: str, name: str, unit: str | None) -> str:
    """Return a limit as the page shows it, such as `10,000` or `16 KiB`."""
    value = getattr(DEFAULTS.get(owner) or resolve_name(owner), name)
    if unit is None:
        return f"{value:,.12g}"
    return f"{value / UNITS[unit]:,.12g} {unit}"


def commands() -> Iterator[str]:
    yield "# Commands"
    yield (
        "This page has the `--help` of every command. See also the\n"
        "[exit codes](../troubleshooting.md#exit-codes) and the [settings of a node](settings.md)."
    )
    rows = ["| group | commands |", "|---|---|"]
    for title, names in SECTIONS.items():
        links = ", ".join(f"[{name}](#dayfly-{name})" for name in names)
        rows.append(f"| {title} | {links} |")
    yield "\n".join(rows)
    yield "## Connection options"
    yield "Many commands share these options. Every command also takes `-h` or `--help`."
    formatter = click.HelpFormatter(width=WIDTH)
    formatter.write_dl(list(connection_options(cli.commands["peers"]).values()))
    yield f"```text\n{formatter.getvalue()}```"
    yield from help_pages(cli, "dayfly", None)


def connection_options(command: click.Command) -> dict[str, tuple[str, str]]:
    """Return the rows of a command's help for those of `CONNECTION_OPTIONS` that it has."""
    rows = {}
    for option in command.params:
        row = option.get_help_record(click.Context(command))
        if row and option.opts[0] in CONNECTION_OPTIONS:
            rows[option.opts[0]] = row
    return rows


def described_elsewhere(command: click.Command) -> tuple[set[str], str]:
    """Return the flags that a command's section leaves out, and the sentence that points to them."""
    if command is cli.commands["up"]:
        flags = {f"--{setting.name}" for setting in SETTINGS} - set(COMMON_OPTIONS)
        return flags, "[Settings](settings.md) has its other options."
    if connection_options(command) == connection_options(cli.commands["peers"]):
        return set(CONNECTION_OPTIONS), "It takes the [connection options](#connection-options)."
    return set(), ""


def help_pages(command: click.Command, name: str, parent: click.Context | None) -> Iterator[str]:
    """Yield a heading and the help of a command, and then those of its subcommands."""
    left_out, pointer = described_elsewhere(command)
    shown = copy(command)
    shown.params = [option for option in command.params if option.opts[0] not in left_out]
    shown.add_help_option = False
    # The width is fixed so that the page does not depend on the terminal.
    context = click.Context(shown, parent, name, terminal_width=WIDTH, **command.context_settings)
    yield f"## {context.command_path}"
    yield f"```text\n{context.get_help()}\n```"
    yield pointer
    if isinstance(command, click.Group):
        for child_name, child in command.commands.items():
            if not child.hidden:
                yield from help_pages(child, child_name, context)


def python_api() -> Iterator[str]:
    yield "# Python reference"
    yield (
        "These are the names in `dayfly`.\n"
        "[Python client](../client.md) has examples. `help(dayfly.Client.post)` explains each argument and\n"
        "exception of a method."
    )
    public = {name: getattr(dayfly, name) for name in dayfly.__all__}
    for name in sorted(public, key=lambda name: (name != "Client", not name.endswith("Client"), name)):
        yield f"## {name}"
        if name == "ACCEPT":
            yield "The `Verdict` with which a validator accepts a record."
        elif inspect.isfunction(public[name]):
            (function,) = ast.parse(inspect.getsource(public[name])).body
            assert isinstance(function, ast.FunctionDef)
            yield list_item("", function)
        elif public[name].__name__ == name or public[name] is dayfly.StoredRecord:
            yield from describe(public[name])
        else:
            yield f"Another name for `{public[name].__name__}`."


def describe(cls: type) -> Iterator[str]:
    """Yield the summary of a class, its fields and its methods."""
    # From the source, because `inspect.signature` prints annotations differently in each Python version.
    (node,) = ast.parse(inspect.getsource(cls)).body
    assert isinstance(node, ast.ClassDef)
    yield summary(node)
    fields = [ast.unparse(item.target) for item in node.body if isinstance(item, ast.AnnAssign)]
    fields = [f"`{name}`" for name in fields if not name.startswith("_")]
    if fields:
        yield fill(f"Fields: {', '.join(fields)}.", WIDTH)
    yield field_table(node)
    for base in cls.__bases__:
        if base.__name__ in dayfly.__all__ or issubclass(base, Exception):
            yield f"It is a subclass of `{base.__name__}`."
    methods = [item for item in node.body if isinstance(item, Function)]
    for base in cls.__bases__:
        if base.__name__.startswith("Base"):  # It has no section, so its methods are listed here.
            own = {method.name for method in methods}
            inherited = ast.walk(ast.parse(inspect.getsource(base)))
            methods += [
                item
                for item in inherited
                if isinstance(item, Function) and item.name not in own and summary(item)
            ]
    methods = [method for method in methods if method.name == "__init__" or not method.name.startswith("_")]
    if cls is dayfly.RunningNode:  # Only `run_node` makes one.
        methods = [method for method in methods if method.name != "__init__"]
    if cls is dayfly.AsyncClient:
        names = [f"`{name}`" for name in vars(cls) if not name.startswith("_") and name != "aclose"]
        yield fill(f"It has `aclose`, and these methods of `Client`: {', '.join(names)}.", WIDTH)
    else:
        yield "\n".join(list_item(node.name, method) for method in methods)


def field_table(node: ast.ClassDef) -> str:
    """Return the section `Attributes:` of a class's docstring as a table, or "" if there is none."""
    _, _, rest = (ast.get_docstring(node) or "").partition("\nAttributes:\n")
    if not rest:
        return ""
    section = dedent(rest.split("\n\n")[0])
    rows = ["| field | meaning |", "|---|---|"]
    for entry in re.split(r"\n(?=\S)", section):  # An indented line continues its entry.
        names, meaning = " ".join(entry.split()).split(": ", 1)
        quoted = ", ".join(f"`{name}`" for name in names.split(", "))
        rows.append(f"| {quoted} | {meaning} |")
    return "\n".join(rows)


def list_item(class_name: str, method: Function) -> str:
    """Return a method's signature, without the types of its arguments, and its summary."""
    for argument in ast.walk(method.args):
        if isinstance(argument, ast.arg):
            argument.annotation = None
    arguments = re.sub(r"^(self|cls)(, )?", "", ast.unparse(method.args))
    if method.name == "__init__":
        return f"- `{class_name}({arguments})`"
    signature = method.name
    if "property" not in map(ast.unparse, method.decorator_list):
        signature += f"({arguments})"
    if isinstance(method, ast.AsyncFunctionDef):
        signature = f"async {signature}"
    if method.returns:
        signature += f" -> {ast.unparse(method.returns)}".replace("lazy.", "")  # See node/client/client.py.
    return f"- `{signature}`<br>\n  {summary(method)}".removesuffix("<br>\n  ")


def summary(node: ast.ClassDef | Function) -> str:
    """Return the first paragraph of a docstring, in one line."""
    return " ".join((ast.get_docstring(node) or "").split("\n\n")[0].split())


def page(source: str, *blocks: str) -> str:
    notice = f"<!-- Generated by scripts/reference.py. Change {source}, then run it. -->"
    return "\n\n".join([notice, *filter(None, blocks)]) + "\n"


def pages() -> dict[Path, str]:
    return {
        ROOT / "docs/reference/python.md": page("the docstrings", *python_api()),
        ROOT / "docs/reference/commands.md": page("the help texts", *commands()),
        ROOT / "docs/reference/limits.md": page("scripts/limits.md.in", limits()),
    }


if __name__ == "__main__":
    for path, text in pages().items():
        path.write_text(text)
