"""Print the public names of the checkout in the working directory. `surface.py` runs this in its own process,
so that the imports are those of that checkout."""

import ast
import inspect
import re
import sys
from importlib import import_module
from pathlib import Path

import click

PROTOCOLS = {"__init__", "__enter__", "__exit__", "__iter__", "__next__", "__aiter__", "__anext__"}


def python_names():
    for name in ("dayfly", "node.client"):
        module = import_module(name)
        yield from (f"name {name}.{each}" for each in module.__all__ if hasattr(module, each))
    dayfly, trio_client = import_module("dayfly"), import_module("node.client.trio_client")
    public = {name: getattr(dayfly, name, None) for name in dayfly.__all__}
    for name in ("TrioClient", "TrioWatch"):
        if hasattr(trio_client, name):
            yield f"name node.client.trio_client.{name}"
            public[name] = getattr(trio_client, name)
    for name, value in public.items():
        if inspect.isclass(value):
            yield from members(name, value)
        elif callable(value):
            yield from arguments(name, value)


def members(name, cls):
    if issubclass(cls, Exception):
        yield from (f"name {name} is caught as {base.__name__}" for base in cls.__mro__[1:-2])
    ours = [base for base in cls.__mro__ if base.__module__.startswith("node.")]
    for base in ours:
        for member in vars(base):
            if not member.startswith("_") or member in PROTOCOLS:
                yield f"name {name}.{member}"
                if inspect.isroutine(value := getattr(cls, member)):
                    yield from arguments(f"{name}.{member}", value)
        for node in ast.walk(ast.parse(inspect.getsource(base))):
            is_assigned = isinstance(node, ast.Attribute) and isinstance(node.ctx, ast.Store)
            if is_assigned and re.fullmatch(r"self\.[a-z]\w*", ast.unparse(node)):
                yield f"name {name}.{node.attr}"


def arguments(name, function):
    given = [each for each in inspect.signature(function).parameters.values() if each.name != "self"]
    for place, each in enumerate(given):
        if each.kind in (each.VAR_POSITIONAL, each.VAR_KEYWORD):
            yield f"argument {name}({'*' if each.kind is each.VAR_POSITIONAL else '**'})"
            continue
        yield f"argument {name}({each.name})"
        if each.kind is not each.KEYWORD_ONLY:
            yield f"argument {name}({each.name}) at position {place}"
        if each.default is not each.empty:
            yield f"argument {name}({each.name}) is optional"


def flags(name, command):
    yield f"command {name}"
    for place, each in enumerate(each for each in command.params if isinstance(each, click.Argument)):
        yield f"command {name} takes argument {place}" + " repeatedly" * (each.nargs == -1)
    for each in command.params:
        if isinstance(each, click.Option):
            for flag in (*each.opts, *each.secondary_opts):
                yield f"flag {name} {flag}" + " VALUE" * (not each.is_flag)
                yield from (f"flag {name} {flag} {choice}" for choice in getattr(each.type, "choices", ()))
            if each.envvar:
                yield f"setting {each.envvar} of {name}"
    for word, below in getattr(command, "commands", {}).items():
        yield from flags(f"{name} {word}", below)


def settings():
    for setting in import_module("node.settings.table").SETTINGS:
        yield f"setting {setting.key} in dayfly.toml"
        yield from (f"setting {variable}" for variable in setting.envs)


def literals(folder, kind):
    for path in Path(folder).rglob("*.py"):
        for node in ast.walk(ast.parse(path.read_bytes())):
            if isinstance(node, ast.Constant) and type(node.value) is kind:
                yield node.value


def scattered():
    """Yield the names that no table holds, from the literals in the source."""
    for text in (*literals("node", str), *literals("dayfly", str)):
        if re.fullmatch(r"(DAYFLY|BROADCASTER|READER)_[A-Z_]+", text):
            yield f"setting {text}"
    has_apps = Path("api/apps").is_dir()  # from 0.5.0 on
    for word in literals("api/apps/redis" if has_apps else "api/redis", bytes):
        if re.fullmatch(rb"[A-Z]{4,}", word):
            yield f"command of Redis {word.decode()}"
    for number in literals("api", int):
        if 40_000 < number < 51_000 and number % 100:
            yield f"code of ntfy {number}"
    for name, value in vars(import_module("node.process.terminal" if has_apps else "node.terminal")).items():
        if name.startswith("EXIT_"):
            yield f"code {name} {value}"


if __name__ == "__main__":
    # Up to 0.2.0, the package `dayfly` lay in scripts/wheel, and the command in `node`.
    sys.path[:1] = [str(Path.cwd()), str(Path.cwd() / "scripts" / "wheel")]
    cli = import_module("dayfly.cli.main" if Path("dayfly/cli").is_dir() else "node.cli.main").cli
    print(*python_names(), *flags("dayfly", cli), *settings(), *scattered(), sep="\n")
