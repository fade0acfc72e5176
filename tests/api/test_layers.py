"""No import runs upwards inside `api`."""

import ast
from pathlib import Path

API = Path(__file__).resolve().parents[2] / "api"

# Lowest first. Each may import only those before it.
LAYERS = (
    *("statistics", "errors", "legacy_errors", "access", "openapi", "http", "publish", "away", "trouble"),
    *("feeds", "routes", "login", "websockets", "core_routes", "core_app"),
    *("channel", "dashboard", "series", "notify", "status", "files", "media", "redis", "ntfy", "legacy"),
    *("app", "__init__"),
)


def api_imports(path):
    for node in ast.walk(ast.parse(path.read_text())):
        if isinstance(node, ast.Import):
            modules = [alias.name for alias in node.names]
        elif isinstance(node, ast.ImportFrom):
            modules = [f"{node.module}.{alias.name}" for alias in node.names]
        else:
            continue
        yield from (module for module in modules if module.split(".")[0] == "api")


def layer(path):
    return path.relative_to(API).as_posix().removeprefix("apps/").partition("/")[0].removesuffix(".py")


def rank(module):
    """`api` itself and the names that it exports belong to the top layer."""
    name = module.partition(".")[2].removeprefix("apps.").partition(".")[0]
    return LAYERS.index(name if name in LAYERS else "__init__")


def test_every_module_has_a_layer():
    assert {layer(path) for path in API.rglob("*.py")} == set(LAYERS)


def test_no_import_runs_upwards():
    upwards = {
        (path.relative_to(API).as_posix(), module)
        for path in API.rglob("*.py")
        for module in api_imports(path)
        if rank(module) > LAYERS.index(layer(path))
    }
    assert upwards == set()
