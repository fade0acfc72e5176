"""List what programs can rely on in a checkout, one fact a line, so that an addition changes no line.

At a release, `python -m tests.releases.surface CHECKOUT` adds the new lines to surface.txt.
"""

import subprocess
import sys
import tempfile
from pathlib import Path

from prometheus_client.parser import text_string_to_metric_families

from tests.processes import cluster, free_port, wait_until

LISTING = Path(__file__).with_name("surface.txt")

# The values of these labels describe one node or one run.
VARYING_LABELS = {"version", "name", "cluster", "peer", "le"}


def surface(code):
    script = Path(__file__).with_name("surface_of_code.py")
    printed = subprocess.check_output([sys.executable, "-B", script], cwd=code, text=True)
    return {*printed.splitlines(), *of_a_node(code)}


def of_a_node(code):
    """Some metrics exist only with a journal, a peer or a refusal, so the node gets all three."""
    peer = f"127.0.0.1:{free_port()}"
    with tempfile.TemporaryDirectory() as data, cluster("--encoders", "0") as c:
        c.code = code
        node = c.add("--data-dir", data, "--peer", peer, multicast=False).wait_ready()
        c.add("--join", peer, multicast=False)
        c.wait_linked()
        wait_until(lambda: node.peers[0]["offset_ms"] is not None, "the node knows its peer's clock")
        node.ask("PUT", "/v1/records/.media/refused", "text")
        yield from of_openapi(node.get("/openapi.json"))
        yield from of_metrics(node.ask("GET", "/metrics").body.decode())
        # The schema describes the counters and some limits only as maps.
        shown = node.get("/v1/node")
        for name in ("admission", "gossip", "limits"):
            yield from keys(f"field /v1/node {name}", shown[name])
        yield from keys("field /v1/node files.totals", shown["files"]["totals"])
        for path in ("/", "/docs", "/openapi.json", "/testpage"):
            if node.ask("GET", path, accept="text/html").status == 200:
                yield f"route GET {path}"


def keys(prefix, value):
    if isinstance(value, dict):
        for key, inner in value.items():
            yield f"{prefix}.{key}"
            yield from keys(f"{prefix}.{key}", inner)


def of_openapi(document):
    for code, problem in document["x-problems"].items():
        yield f"code {code} {problem['status']}"
    for name, schema in document["components"]["schemas"].items():
        yield from fields(f"field {name}", schema)
    for path, methods in document["paths"].items():
        for method, operation in methods.items():
            yield from of_route(f"route {method.upper()} {path}", operation)


def of_route(route, operation):
    yield route
    for each in operation.get("parameters", ()):
        name = each["name"].lower() if each["in"] == "header" else each["name"]
        yield f"{route} takes {each['in']} {name}"
    for body in operation.get("requestBody", {}).get("content", {}).values():
        yield from fields(f"{route} takes body", body.get("schema", {}))
    for status, response in operation["responses"].items():
        if status < "400":  # errors are listed by their codes
            yield f"{route} answers {status}"
            yield from (f"{route} answers header {name.lower()}" for name in response.get("headers", ()))
            for body in response.get("content", {}).values():
                yield from fields(f"{route} answers body", body.get("schema", {}))
    for direction, schemas in operation.get("x-messages", {}).items():
        for schema in schemas:
            yield from fields(f"{route} message {direction}", schema)


def fields(prefix, schema):
    if not isinstance(schema, dict):
        return
    if "$ref" in schema:
        yield f"{prefix} is {schema['$ref'].rpartition('/')[2]}"
    yield from (f"{prefix} = {value}" for value in schema.get("enum", ()))
    for name, inner in schema.get("properties", {}).items():
        yield f"{prefix}.{name}"
        yield from fields(f"{prefix}.{name}", inner)
    for word in ("anyOf", "oneOf", "allOf"):
        for inner in schema.get(word, ()):
            yield from fields(prefix, inner)
    for word in ("items", "additionalProperties"):
        yield from fields(f"{prefix}[]", schema.get(word))


def of_metrics(text):
    for family in text_string_to_metric_families(text):
        for sample in family.samples:
            yield f"metric {sample.name} {family.type}"
            for label, value in sample.labels.items():
                yield f"metric {sample.name} {label}" + f"={value}" * (label not in VARYING_LABELS)


if __name__ == "__main__":
    promised = {*LISTING.read_text().splitlines(), *surface(Path(sys.argv[1]).resolve())}
    LISTING.write_text("".join(f"{line}\n" for line in sorted(promised)))
