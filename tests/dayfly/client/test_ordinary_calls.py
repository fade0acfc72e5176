"""Forms of the client's calls that programs use, and that the commands do not."""

import io
from contextlib import aclosing
from datetime import datetime, timedelta, timezone

import pytest

from dayfly import AsyncClient, Client
from tests.api.nodes import lone_node


@pytest.fixture(scope="module")
def node():
    with lone_node() as node:
        yield node


@pytest.fixture
def client(node):
    with Client(node.url) as client:
        yield client


def test_an_open_file_is_posted_as_its_text(client):
    receipt = client.post(io.BytesIO("21 °C".encode()))
    assert client.get(receipt.id).raw == "21 °C"


def test_checks_beyond_one_page_are_listed_once(client, monkeypatch):
    monkeypatch.setattr("dayfly.client.checks.LISTING_LIMIT", 2)
    names = [f"jobs/{number}" for number in range(5)]
    for name in [*names, "other"]:
        client.expect(name, within="1h")
    assert [check.name for check in client.checks(prefix="jobs/")] == names


def test_a_message_is_due_at_a_datetime_of_another_zone(client):
    due = datetime.now(timezone(timedelta(hours=5, minutes=30))).replace(microsecond=0) + timedelta(hours=1)
    assert client.schedule("tea", at=due).due_at == due.timestamp() * 1000


async def test_an_async_client_reads_names_and_a_long_history(node, monkeypatch):
    monkeypatch.setattr("dayfly.client.series.LISTING_LIMIT", 2)
    async with aclosing(AsyncClient(node.url)) as client:
        await client.set("garden/gate", "open")
        for text in ("open", "closed", "open", "locked"):
            await client.set("home/door", text)
        history = [value.raw async for value in client.history("home/door")]
        assert history == ["locked", "open", "closed", "open"]
        assert [row.name async for row in client.series(prefix="home/")] == ["home/door"]
