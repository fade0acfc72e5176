"""Files that pass through, wait for room, or are refused."""

import os

import pytest
import trio

from dayfly import Client
from dayfly.bridges.encoder.intake import Intake, NoRoom
from storage.system import disk_space
from tests.routines.site import routine

OUT_OF_ROOM = "pi out of room for files"
LACKS, ENDS = "pi lacks room for files: its --files-max 100000", "pi no longer lacks room for files"
LACKED = "pi recently lacked room for a file"

FORM = "multipart/form-data; boundary=b"
PART = b'--b\r\ncontent-disposition: form-data; name="file"; filename="a"\r\n\r\n%b\r\n'
END = b"--b--\r\n"


async def start(site, **settings):
    return await site.start("pi", files="all", files_max=100_000, **settings)


async def upload(machine, name, size):
    return (await machine.ask("PUT", f"/v1/files/{name}", os.urandom(size))).status


@pytest.mark.alarm(rings="files", silent="files", ends="files")
@routine
async def test_a_refused_upload_rings_until_the_limit_is_raised_unless_it_can_never_fit(site):
    pi = await start(site)
    assert [await upload(pi, "a", 60_000), await upload(pi, "huge", 200_000)] == [201, 507]
    await pi.shows()
    assert await upload(pi, "b", 50_000) == 507
    await pi.shows(LACKS, fails=OUT_OF_ROOM)
    await site.hears(LACKS)
    await pi.restart(files_max=200_000)
    await site.hears(ENDS)
    await pi.shows()


@pytest.mark.alarm(rings="files", ends="files")
@routine
async def test_retracting_files_ends_the_trouble_at_once_and_only_the_all_clear_waits(site):
    pi = await start(site)
    for number in range(2):  # The second refusal sends no message.
        assert [await upload(pi, f"a{number}", 60_000), await upload(pi, "b", 50_000)] == [201, 507]
        await site.hears(*[LACKS][number:])
        await pi.shows(LACKS, fails=OUT_OF_ROOM)
        assert (await pi.ask("DELETE", f"/v1/records/a{number}")).status == 200
        await site.wait(1)
        await pi.shows(LACKED)
    assert b'dayfly_run_out{what="files"} 0' in (await pi.ask("GET", "/metrics")).body
    await pi.restart()
    await site.hears()
    await pi.shows(LACKED)
    await site.skip(minutes=30)
    await site.hears(ENDS)
    await pi.shows()


async def broadcast(machine, size):
    form = PART % os.urandom(size) + END
    return await machine.ask("POST", "/broadcast", form, content_type=FORM)


@pytest.mark.alarm(rings="files", silent="files")
@pytest.mark.parametrize("limit", ["bytes", "count"])
@routine
async def test_a_broadcast_that_passes_through_rings_only_if_no_target_takes_it(site, monkeypatch, limit):
    if limit == "count":
        monkeypatch.setattr("node.apps.files.files.FILES_MAX", 1)
    size = 60_000 if limit == "bytes" else 1_000
    pi = await start(site, target=f"{site.url}/target")
    answers = [await broadcast(pi, size) for _ in range(3)]
    assert [(each.status, b"has not kept" in each.body) for each in answers] == [
        (200, False),
        *[(200, True)] * 2,
    ]
    await site.hears()
    await pi.shows()

    site.target_status = 403
    assert (await broadcast(pi, size)).status == 507
    await pi.shows("pi lacks room for files", fails=OUT_OF_ROOM)
    await site.hears("pi lacks room for files")
    assert (await pi.ask("DELETE", answers[0].headers["location"].replace("files", "records"))).status == 200
    await site.wait(1)
    await pi.shows(LACKED)


@pytest.mark.alarm(rings="files")
@pytest.mark.parametrize("way", ["attachment", "second file of a form"])
@routine
async def test_a_refusal_rings_also_where_its_error_is_reworded(site, way):
    pi = await start(site)
    if way == "attachment":
        assert await upload(pi, "a", 60_000) == 201
        answer = await pi.ask("PUT", "/alerts", os.urandom(50_000), filename="a.bin")
    else:
        chunks = iter([PART % os.urandom(90_000), PART % os.urandom(20_000), END])
        answer = await pi.ask("POST", "/v1/files", chunks, content_type=FORM)
        assert b"the first file is stored" in answer.body
    assert b"does not fit" in answer.body
    await pi.shows(LACKS, fails=OUT_OF_ROOM)
    await site.hears(LACKS)


@pytest.mark.alarm(rings="files", silent="files")
@routine
async def test_the_backlog_of_an_encoder_rings_only_if_no_video_is_left_to_make_room(site):
    async def waits(size, unfinished):
        with pytest.raises(NoRoom):
            await trio.to_thread.run_sync(intake.check_room, size, unfinished)

    pi = await start(site)
    intake = Intake(Client(pi.url, token=pi.settings["write_token"]), bucket=None)
    assert await upload(pi, "a", 15_000) == 201
    await waits(15_000, [15_000])
    await waits(90_000, [15_000])
    await site.hears()
    await pi.shows()

    for _ in range(3):
        await waits(90_000, [])
        await site.skip(minutes=20)
    await pi.shows(LACKS, fails=OUT_OF_ROOM)
    await site.hears(LACKS)


@pytest.mark.alarm(rings="files", ends="files")
@routine
async def test_a_full_disk_rings_until_space_is_freed_whatever_the_quota(site, monkeypatch):
    disk = disk_space(site.folder)
    pi = await start(site)
    monkeypatch.setattr("storage.system.disk_space", lambda path: disk._replace(free_bytes=0))
    assert await upload(pi, "a", 1_000) == 507
    await site.hears("its disk takes no more; free space there")
    await pi.restart(files_max=50_000)
    await site.hears()
    assert await upload(pi, "a", 1_000) == 507
    await pi.shows("; free space there, or restart it with --files on-demand", fails=OUT_OF_ROOM)
    monkeypatch.setattr("storage.system.disk_space", disk_space)
    await pi.shows(LACKED)
    assert await upload(pi, "a", 1_000) == 201


@pytest.mark.alarm(rings="files", silent="files")
@routine
async def test_the_announcement_of_a_folder_rings_only_if_its_last_renewals_find_no_room(site):
    pi = await start(site, ttl="10m")
    assert (await pi.ask("PUT", "/v1/folders/v/", {"origin": "o", "coming": ["a", "b"]})).status == 200
    await site.skip(minutes=1)
    assert await upload(pi, "v/a", 100_000 - pi.node.files.copies.blob_store.bytes) == 201
    await site.skip(minutes=4)
    await pi.shows()
    await site.hears(LACKS)
