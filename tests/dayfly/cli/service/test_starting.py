"""What a command that reaches no node says while the service is starting."""

import pytest

from dayfly.cli.service import starting
from dayfly.client.request import NodeAddress, join_reasons, no_answer
from node.http_client.advice import advice_for

REMOTE = "https://nas.example:8080"


@pytest.mark.parametrize(
    ("urls", "is_about_service"),
    [
        (["http://127.0.0.1:8080"], True),
        (["https://localhost"], True),
        (["http://[::1]:8080"], True),
        ([REMOTE], False),
        (["http://localhost.example"], False),
        ([REMOTE, "http://[2001:db8::1]:8080"], False),
        ([REMOTE, "http://127.0.0.1:8080"], True),
        (["http://127.0.0.1:8080", REMOTE], True),
    ],
)
@pytest.mark.parametrize("error", [ConnectionRefusedError("refused"), TimeoutError("timed out")])
def test_only_a_node_on_this_machine_is_taken_for_the_service(monkeypatch, urls, is_about_service, error):
    monkeypatch.setattr(starting, "is_starting", lambda: True)
    message = join_reasons(*(str(no_answer(NodeAddress(url), error)) for url in urls))
    shown = starting.without_second_start(message)
    assert (starting.STARTING in shown, advice_for(error) not in shown) == (
        is_about_service,
        is_about_service,
    )
    assert all(f"{url} ({error})" in shown for url in urls)
