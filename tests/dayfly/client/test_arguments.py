"""Arguments that are no plain `str`, and subclasses and test doubles of watches."""

import hashlib
import inspect
import io
import re
from enum import Enum
from pathlib import PurePosixPath
from uuid import UUID

import pytest

from dayfly import AsyncClient, Client, NodeRefused, ValueWatch, run_node


def member(text):
    """Return a member of a `(str, Enum)`. `str()` and f-strings turn it into `Word.MEMBER`."""
    return Enum("Word", {"MEMBER": text}, type=str).MEMBER


@pytest.fixture
def client(shared_node):
    return Client(shared_node().url)


@pytest.mark.parametrize(
    ("prefix", "text"),
    [
        (member("shop/changed/"), "shop/changed/"),
        (UUID(int=7), "00000000-0000-0000-0000-000000000007"),
        (PurePosixPath("some/path"), "some/path"),
        ("bytes/é".encode(), "bytes/é"),
        (987654, "987654"),
    ],
)
async def test_a_prefix_stands_for_its_text(client, prefix, text):
    with client.watch(prefix=prefix) as watch:
        client.post("other")
        file = client.send(io.BytesIO(b"tea"), id=f"{text}1")
        assert [each.id for each in client.files(prefix=prefix)] == [file.id]
        assert [each.id for each in client.list(prefix=prefix)] == [file.id]
        assert [each.id async for each in AsyncClient(client.addresses[0].node).list(prefix=prefix)] == [
            file.id
        ]
        assert watch.next(30).id == file.id


@pytest.mark.parametrize("prefix", [Enum("Word", {"MEMBER": "a/"}).MEMBER, {"a/"}, iter(["a/"])])
def test_a_prefix_whose_text_would_select_nothing_is_refused(client, prefix):
    with pytest.raises(TypeError, match="prefix must be"):
        client.watch(prefix=prefix)


def test_values_and_files_take_members_of_an_enum(client):
    name = member("enum/lamp")
    options = {"attributes": {member("title"): member("Lamp")}, "ttl": member("1h"), "wait": member("all")}
    client.set(name, member("on"), **options)
    assert client.newest(name).attributes == {"series": "lamp", "title": "Lamp", "ttl": "3600"}
    with client.watch(names=name, since=member("1h")) as watch:
        assert watch.next(30).raw == "on"
    file = client.send(io.BytesIO(b"1"), name=member("enum.txt"), type=member("text/csv"), **options)
    assert (file.id, file.name, file.type) == ("enum.txt", "enum.txt", "text/csv")


def test_a_check_takes_members_of_an_enum(client):
    name = member("enum/job")
    client.expect(name, member("1h"), signal=member("TERM"))
    assert client.newest(name).raw.startswith("enum/job failed")
    client.expect(name, member("1h"))
    assert client.newest(name).raw == "enum/job reports again"


def test_addresses_tokens_and_settings_take_members_of_an_enum():
    token = "a-token-of-some-length"
    with run_node(write_token=member(token), ttl=member("1h")) as node:
        for given in (token, member(token)):
            receipt = Client(member(node.url.removeprefix("http://")), token=given).post("hello")
            assert receipt.expires_at - receipt.time_stamp == 3_600_000


class Unformattable(str, Enum):  # noqa: UP042 - a `StrEnum` formats as its text
    def __str__(self, *_):
        pytest.fail(f"{self.value!r} was formatted without `plain_text`")

    __format__ = __str__


def unformattable(given):
    if isinstance(given, str):
        return Unformattable("Word", {"MEMBER": given}).MEMBER
    if isinstance(given, dict):
        return {unformattable(name): unformattable(text) for name, text in given.items()}
    if isinstance(given, list):
        return [*map(unformattable, given)]
    return given


@pytest.mark.parametrize("prefix", ["each/", "each-"])
def test_no_text_argument_of_any_method_is_formatted(client, tmp_path, prefix):
    """Each method gets all its text arguments, so a new argument fails here until it has a sample."""
    (tmp_path / "in").write_text("tea")
    samples = {
        **dict.fromkeys(["raw", "search", "failure", "run_id"], "tea"),
        **dict.fromkeys(["ttl", "since", "delay", "grace", "remind", "duration"], "1h"),
        **dict.fromkeys(["name", "names"], f"{prefix}name"),
        "texts": ["tea"],
        "ids": ["tea"],
        "id": f"{prefix}1",
        "prefix": prefix,
        "signature": hashlib.md5(b"tea").hexdigest(),
        "attributes": {"title": "Tea"},
        "wait": "all",
        "within": None,
        "cron": "0 3 * * *",
        "tz": "UTC",
        "failures": "2",
        "signal": "TERM",
        "file": str(tmp_path / "in"),
        "to": str(tmp_path / "out"),
        "type": "text/csv",
        "path": "/v1/node",
    }
    special = {
        "retract": {"id": f"{prefix}tea", "signature": None},
        "retract_series": {"name": f"{prefix}other"},
    }
    client.set(f"{prefix}other", "tea")
    # In the order of their definition, each method finds what an earlier one has made.
    for name in [name for name in vars(Client) if not name.startswith("_")]:
        method = getattr(client, name)
        given = samples | special.get(name, {})
        parameters = inspect.signature(method).parameters.values()
        texts = [each.name for each in parameters if re.search(r"\bstr\b|Literal", str(each.annotation))]
        assert set(texts) <= set(given), f"add the new argument of `{name}` to `samples`"
        arguments = {each: unformattable(given[each]) for each in texts}
        if name == "video":
            with pytest.raises(NodeRefused):
                method(**arguments)
        elif name.startswith("watch"):
            with method(**arguments) as watch:
                assert watch.next(30)
        elif inspect.isgenerator(result := method(**arguments)):
            assert list(result)
    assert (tmp_path / "out").read_text() == "tea"


def test_reflection_sees_signatures_and_generators(client):
    assert inspect.signature(Client.set, eval_str=True).parameters["name"].annotation is str
    assert inspect.getfullargspec(Client.set).args == ["self", "name", "raw"]
    assert inspect.isgeneratorfunction(Client.list)
    with pytest.raises(TypeError, match="unknown"):
        client.list(unknown=1)


def test_listings_take_members_of_an_enum(client):
    receipt = client.post("a needle", prefix="listed/")
    options = {"since": member("1h"), "prefix": member("listed/"), "search": member("needle")}
    assert [each.id for each in client.list(**options)] == [receipt.id]
    assert [each.id for page in client.pages(**options) for each in page.records] == [receipt.id]


def test_a_subclass_of_value_watch_may_keep_its_own_values(client):
    class Cache(ValueWatch):
        _values = None

    client.set("cached/flag", "on")
    with Cache(client.addresses, "cached/", client.transport, 30) as cache:
        assert cache.first_pass(30)["cached/flag"].raw == "on"
