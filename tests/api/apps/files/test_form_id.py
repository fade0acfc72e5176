"""The field `id` of a form names its file."""

import json

import pytest

from tests.api.access.endpoints import ADMIN, private_node
from tests.api.apps.ntfy.client import ask


async def post(it, path, *parts, token=ADMIN):
    """Post a form. A part is a file if it ends with `.txt`, and else the field `id`."""
    body = ""
    for part in parts:
        names = f'name="file"; filename="{part}"' if part.endswith(".txt") else 'name="id"'
        body += f"--edge\r\nContent-Disposition: form-data; {names}\r\n\r\n{part}\r\n"
    headers = "Content-Type: multipart/form-data; boundary=edge", f"Authorization: Bearer {token}"
    return await ask(it, "POST", path, *headers, body=f"{body}--edge--\r\n".encode())


@pytest.mark.parametrize(
    ("path", "parts", "ids"),
    [
        ("/v1/files", ("reports/q3", "a.txt"), ["reports/q3"]),
        ("/v1/files", ("a.txt", "reports/q3"), ["reports/q3"]),
        ("/v1/files", ("one", "a.txt", "two", "b.txt"), ["one", "two"]),
        ("/v1/files?id=url", ("field", "a.txt"), ["url"]),
    ],
)
async def test_a_file_gets_the_id_of_its_form(path, parts, ids):
    async with private_node() as it:
        answer = await post(it, path, *parts)
        assert [json.loads(line)["id"] for line in answer.body.splitlines()] == ids
        assert all(map(it.node.files.get, ids))


@pytest.mark.parametrize("order", [1, -1])
async def test_it_needs_the_right_to_that_id_and_replaces_no_other_file(order):
    async with private_node() as it:
        token = await it.token(post=("mine/",))

        async def status(id, file):
            return (await post(it, "/v1/files", *(id, file)[::order], token=token)).status

        assert await status("other/a", "a.txt") == 403
        assert [await status("mine/a", file) for file in ("a.txt", "a.txt", "b.txt")] == [201, 200, 409]


@pytest.mark.parametrize("order", [1, -1])
async def test_it_can_be_the_name_of_versions(order):
    async with private_node() as it:
        for file in ("a.txt", "b.txt"):
            assert (await post(it, "/v1/files?version=1", *("prices", file)[::order])).status == 201
        assert (await it.ask("GET /v1/files/prices", ADMIN)).body == b"b.txt"


async def test_the_id_in_a_form_for_a_legacy_route_belongs_to_its_sender():
    async with private_node() as it:
        answer = await post(it, "/upload", "7", "a.txt")
        assert (answer.status, "warning" in answer.headers, it.node.get("7")) == (200, False, None)
