"""The status and `doctor` name a watched machine that keeps crashing."""

import signal

import pytest

from dayfly import Client
from tests.dayfly.commands import dayfly
from tests.processes import cluster, free_port


@pytest.mark.heavy
@pytest.mark.alarm(rings="crashes")
def test_three_crashes_are_a_warning_and_clean_restarts_are_not(tmp_path):
    key, peer = tmp_path / "key", f"127.0.0.1:{free_port()}"
    dayfly("keygen", "-o", str(key))
    with cluster("--key-file", str(key), "--down-after", "5m") as nodes:
        nas = nodes.add("--name", "nas", "--data-dir", str(tmp_path / "nas"), "--peer", peer, multicast=False)
        pi = nodes.add("--name", "pi", "--data-dir", str(tmp_path / "pi"), "--join", peer, multicast=False)
        nodes.wait_linked()

        def warnings():
            return [each["found"] for each in nas.get("/v1/status")["warnings"] if each["found"][:3] == "pi "]

        for number in (signal.SIGKILL, signal.SIGTERM, signal.SIGTERM, signal.SIGKILL, signal.SIGKILL):
            assert warnings() == []
            pi.signal(number)
            pi.process.wait()
            pi.start()
            nodes.wait_linked()

        found = "pi has restarted 3 times in 10 minutes without a clean stop"
        assert warnings() == [found]
        assert nas.get("/v1/status")["summary"] == "All fine: 2 machines"
        lines = dayfly("doctor", "--http", str(nas.port), "--no-multicast").lines
        assert [(line["check"], line["level"]) for line in lines if line["found"] == found] == [
            ("peer", "warning")
        ]
        Client(nas.url).pause("nodes/pi", "1h")
        assert warnings() == []
