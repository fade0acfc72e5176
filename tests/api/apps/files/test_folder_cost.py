"""The work for an index grows with its entries and with the versions, and other tasks get turns."""

import json
from hashlib import sha256

import pytest
import trio

from node.apps.files import folders
from node.apps.values.values import Values
from tests.api.access.endpoints import ADMIN, private_node


@pytest.mark.heavy
async def test_each_version_is_parsed_once_however_many_entries_name_it(monkeypatch):
    count, parsed, manifest_of = 50, [], folders.manifest_of
    contents = [b"%d" % number for number in range(count)]
    lines = [{"id": "v/f", "size": len(data), "sha256": sha256(data).hexdigest()} for data in contents]
    batch = b"".join(
        json.dumps(line).encode() + b"\n" + data for line, data in zip(lines, contents, strict=True)
    )
    index = {"origin": "o", "files": [lines[0] | {"path": str(number)} for number in range(count)]}
    async with private_node() as endpoints:
        await endpoints.json("POST /v1/file-batches", ADMIN, batch)
        monkeypatch.setattr(folders, "manifest_of", lambda record: parsed.append(1) or manifest_of(record))
        await endpoints.json("PUT /v1/folders/v/", ADMIN, json.dumps(index).encode())
        view = await endpoints.json("GET /v1/folders/v/", ADMIN)
    assert len(view["files"]) == count
    assert count <= len(parsed) <= 3 * count


@pytest.mark.heavy
async def test_other_tasks_run_between_the_lookups_of_a_large_index(monkeypatch):
    turns, seen_in, plain = [0], [], Values.plain
    index = {"origin": "o", "coming": [str(number) for number in range(5_000)]}

    async def count_turns():
        while True:
            turns[0] += 1
            await trio.lowlevel.checkpoint()

    async with private_node() as endpoints, trio.open_nursery() as nursery:
        await endpoints.json("PUT /v1/folders/v/", ADMIN, json.dumps(index).encode())
        monkeypatch.setattr(Values, "plain", lambda *given: seen_in.append(turns[0]) or plain(*given))
        nursery.start_soon(count_turns)
        await endpoints.json("GET /v1/folders/v/", ADMIN)
        nursery.cancel_scope.cancel()
    assert len(set(seen_in)) >= 5


async def test_many_announcements_do_not_make_the_view_too_large_for_clients(monkeypatch):
    monkeypatch.setattr(folders, "INDEX_ENTRIES_MAX", 3)
    async with private_node() as endpoints:
        for origin in "ab":
            index = {"origin": origin, "coming": [f"{origin}{number}" for number in range(3)]}
            await endpoints.json("PUT /v1/folders/v/", ADMIN, json.dumps(index).encode())
        view = await endpoints.json("GET /v1/folders/v/", ADMIN)
    assert len(view["missing"]) == 3
    assert view["partial"] == ["v/", "v/"]
