"""A form gives the same files however its bytes arrive, and a damaged form gets a clear error."""

from contextlib import suppress
from random import Random

import pytest

from api.apps.files.bodies import Form
from api.errors import Problem

FILES = {"a": b"\r\n--edg\r\n-\r", "empty": b"", "ä": b"--edge\n"}
FIELD = b'--edge\r\nContent-Disposition: form-data; name="note"\r\n\r\ntext\r\n'
PART = b'--edge\r\nContent-Disposition: form-data; name="f"; filename="%s"\r\n\r\n%s\r\n'
BODY = FIELD + b"".join(PART % (name.encode(), data) for name, data in FILES.items()) + b"--edge--"


async def files_in(*pieces: bytes) -> dict[str, bytes]:
    rest = iter(filter(None, pieces))

    async def read() -> bytes:
        return next(rest, b"")

    form, files = Form(read, "multipart/form-data; boundary=edge", 100), dict[str, bytes]()
    while part := await form.next_file():
        files[part.name] = b""
        while data := await form.read():
            files[part.name] += data
    return files


async def test_a_body_may_be_split_anywhere_but_must_not_end_early() -> None:
    assert await files_in(*(bytes([byte]) for byte in BODY)) == FILES
    for place in range(len(BODY)):
        assert await files_in(BODY[:place], BODY[place:]) == FILES
        with pytest.raises(Problem, match="ends before"):
            await files_in(BODY[:place])


async def test_only_files_can_be_endless() -> None:
    with pytest.raises(Problem, match="too many parts"):
        await files_in(FIELD * 200)
    with pytest.raises(Problem, match="without a file name"):
        await files_in(FIELD, bytes(100_000))


@pytest.mark.heavy
async def test_a_damaged_form_raises_nothing_but_a_problem() -> None:
    rng = Random(1)
    for _ in range(2_000):
        place = rng.randrange(len(BODY))
        with suppress(Problem):
            await files_in(BODY[:place], rng.randbytes(rng.randrange(3)), BODY[place + rng.randrange(9) :])
