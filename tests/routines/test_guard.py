"""Each kind of trouble or warning has its rows in the table. A row is any test with the mark `alarm`."""

import ast
from collections import defaultdict
from importlib import import_module

from node.apps.alerts.members.health import WARNING
from tests.processes import ROOT

PACKAGES = ("api", "cluster", "dayfly", "eventbus", "node", "storage", "validator")
MAKERS = {"HealthFinding": "", "warning_finding": WARNING}

# The kinds that a function makes from its arguments or variables.
COMPUTED = {
    "warning_finding": (),
    "failure_finding": ("part",),
    "unsent_finding": ("posts",),
    "_token_findings": ("token",),
}


def calls_in(tree, names):
    """Yield each call of one of these names, with the name of the innermost function around it."""
    todo = [(tree, "")]
    while todo:
        node, function = todo.pop()
        if isinstance(node, ast.Call) and (name := ast.unparse(node.func).rpartition(".")[2]) in names:
            yield name, node, function
        inner = node.name if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef) else function
        todo += [(child, inner) for child in ast.iter_child_nodes(node)]


def constant_start(node, names):
    """Return the constant with which an expression for a text begins, or None."""
    match node:
        case ast.Constant(value):
            return value
        case ast.Name(id):
            return names.get(id)
        case ast.JoinedStr([first, *_]) | ast.FormattedValue(first) | ast.BinOp(first):
            return constant_start(first, names)
    return None


def kinds_in(source, names):
    for maker, call, function in calls_in(ast.parse(source), MAKERS):
        kind = call.args[0] if call.args else next(k.value for k in call.keywords if k.arg == "kind")
        if function in COMPUTED:
            yield from (MAKERS[maker] + each for each in COMPUTED[function])
        else:
            start = constant_start(kind, names)
            assert start, f"begin the kind in {function} with a constant, or add the function to COMPUTED"
            yield MAKERS[maker] + start.rstrip("-")


def kinds_of_the_product():
    kinds = set()
    for path in (path for package in PACKAGES for path in (ROOT / package).rglob("*.py")):
        source = path.read_text()
        if any(f"{maker}(" in source for maker in MAKERS):
            module = import_module(".".join(path.relative_to(ROOT).with_suffix("").parts))
            kinds.update(kinds_in(source, vars(module)))
    return kinds


def table():
    """Return the tests by kind and role."""
    rows = defaultdict(lambda: defaultdict(list))
    for path in sorted((ROOT / "tests").rglob("test_*.py")):
        if b"@pytest.mark.alarm(" in (source := path.read_bytes()):
            for _, mark, test in calls_in(ast.parse(source), {"alarm"}):
                for role in mark.keywords:
                    for kind in ast.literal_eval(role.value).split():
                        rows[kind][role.arg].append(f"{path.relative_to(ROOT)}::{test}")
    return rows


def test_each_kind_has_a_row_that_rings_a_silent_neighbour_and_an_end():
    rows = table()
    complete = ({"rings", "silent", "ends"}, {"rings", "silent", "no_advice"})
    roles = {kind: set(rows[kind]) for kind in kinds_of_the_product() | set(rows)}
    lacking = {kind: found for kind, found in roles.items() if found not in complete}
    assert not lacking, 'see "Add a trouble or warning" in CONTRIBUTING.md'


def test_the_guard_finds_a_new_kind():
    source = 'def check(n): return HealthFinding("hot", "", False), health.warning_finding(f"{FAN}-{n}", "")'
    assert set(kinds_in(source, {"FAN": "fan"})) == {"hot", "warning-fan"}
    assert {"store", "warning-store", "token", "warning-token", "part"} <= kinds_of_the_product()
