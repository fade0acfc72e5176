"""Test a node with generated requests and compare its answers with its OpenAPI document.

schemathesis makes valid and invalid requests for every operation, from a fixed seed: boundary values, and
`EXAMPLES` random ones. A request that fits the schema can still be refused where JSON Schema cannot express
the rule: an id may have 256 bytes, and a signature must fit its text. `schemathesis_hooks.py` lists these
refusals with their reasons. Any other fails the test.
"""

import os
import subprocess

import pytest

from tests.api.nodes import lone_node
from tests.foreign import need
from tests.processes import ROOT, wait_until

EXAMPLES = "140" if os.environ.get("DAYFLY_TEST_LONG") else "3"


@pytest.mark.heavy
@pytest.mark.timeout(1800)
def test_no_generated_request_finds_an_answer_that_the_document_does_not_have() -> None:
    need("schemathesis")
    with lone_node("--ttl", "1h", "--post-rate", "1000000") as node:
        wait_until(lambda: node.ask("GET", "/readyz").status == 200, "the node is ready")
        operations = sum(len(methods) for methods in node.get("/openapi.json")["paths"].values())
        operations -= 1  # the route of the document itself is not tested
        run = subprocess.run(
            [
                "schemathesis", "--config-file", "tests/api/openapi/schemathesis.toml", "run",
                f"{node.url}/openapi.json", "--checks", "all", "--max-examples", EXAMPLES, "--seed", "2026",
                "--continue-on-failure", "--no-color", "--generation-database", "none",
                "--suppress-health-check", "filter_too_much",  # of the generator, for PUT /v1/series
            ],
            cwd=ROOT, capture_output=True, text=True, check=False,
        )  # fmt: skip
    assert run.returncode == 0, run.stdout[-20_000:] + run.stderr
    assert f"Tested: {operations}" in run.stdout
