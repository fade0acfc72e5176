"""An exception in one part of real nodes: posts and alarms go on, and the part is named."""

import pytest

from dayfly import Client
from tests.dayfly.commands import dayfly
from tests.processes import caught_failures, cluster, wait_until
from tests.system import exceptions


@pytest.mark.alarm(rings="part", ends="part")
@pytest.mark.heavy
@pytest.mark.part_fails
@pytest.mark.parametrize("part", ["videos", "files", "values"])
def test_posts_and_alarms_go_on_and_the_status_names_the_part(part, tmp_path):
    with cluster("--encoders", "0") as nodes:
        nas, pi = nodes.add("--name", "nas"), nodes.add("--name", "pi", "--data-dir", str(tmp_path))
        pi.kill()
        pi.prepare = getattr(exceptions, f"in_{part}")
        pi.start()
        nodes.wait_linked()
        assert nas.ask("PUT", "/v1/files/clip.mp4", b"\0" * 99, content_type="video/mp4").status == 201
        assert pi.ask("PUT", "/v1/series/home/heat", "22").status == 201

        said = f"pi has an internal error in its {part}"
        wait_until(lambda: said in Client(nas.url).status().summary, "the other node names the part")
        assert said in dayfly("status", "--node", pi.url).out
        doctor = dayfly("doctor", "--node", pi.url)
        assert (doctor.code, f"internal errors in its {part}" in doctor.out) == (1, True)
        assert f'dayfly_part_failures_total{{part="{part}"}}' in pi.ask("GET", "/metrics").body.decode()

        pi.kill()
        pi.start()
        nodes.wait_linked()
        if part == "values":  # The restart has rebuilt the index.
            assert pi.ask("GET", "/v1/series/home/heat").status == 200
            assert "internal error" not in Client(pi.url).status().summary
            assert pi.ask("PUT", "/v1/series/home/heat", "22").status == 201
        wait_until(lambda: said in Client(pi.url).status().summary, "the part fails again")
        pi.post("still here")
        assert pi.ask("PUT", "/v1/series/jobs/a?in=10s&back=back", "late").status == 201
        wait_until(lambda: {"still here", "late"} <= {r["raw"] for r in nas.listing()}, "the alarm rings")
        assert pi.answers
    assert "planted" in caught_failures[0]


@pytest.mark.part_fails
def test_a_request_that_needs_a_failed_hook_fails_and_others_go_on():
    with cluster() as nodes:
        pi = nodes.add("--name", "pi")
        pi.kill()
        pi.prepare = exceptions.in_hooks_of_values
        pi.start()
        nodes.wait_linked()
        pi.post("plain")
        assert pi.ask("GET", "/v1/records?newest=1").status == 500
        assert b'dayfly_part_failures_total{part="values"} 1' in pi.ask("GET", "/metrics").body
        assert pi.ask("GET", "/v1/records?newest=1", accept="application/x-ndjson").status == 500
        assert pi.ask("PUT", "/v1/series/home/heat", "22").status == 500
        assert pi.ask("PUT", "/v1/series/jobs/a?in=10s&back=back", "late").status == 500
        assert [record["raw"] for record in pi.listing()] == ["plain"]
