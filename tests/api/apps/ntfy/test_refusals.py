"""The app shows only the status of a refused subscription, so the node's log has the reason."""

from structlog.testing import capture_logs

from tests.api.access.endpoints import private_node


async def test_a_refused_subscription_is_logged_rarely_for_each_token():
    async with private_node() as it:
        tokens = {name: await it.token(name, read=("alerts/",)) for name in ("phone", "tablet")}
        with capture_logs() as logged:
            for token in [*tokens.values()] * 2:
                assert (await it.ask("GET /alerts/json?poll=1", token)).status == 200
                assert (await it.ask("GET /alerts,backups/json", token)).status == 403
    refusals = [(line["token"], line["topic"]) for line in logged if "subscription" in line["event"]]
    assert refusals == [("phone", "backups"), ("tablet", "backups")]
    assert not any(token in str(logged) for token in tokens.values())
