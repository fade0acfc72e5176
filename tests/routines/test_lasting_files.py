"""A file outlives the node that took it, and an upload that is repeated keeps it alive."""

import os

import pytest

from storage.system import DiskSpace
from tests.routines.site import routine

NO_DISK = {"data_dir": None, "down_after": "off"}


async def upload(machine, name, size):
    return (await machine.ask("PUT", f"/v1/files/{name}", os.urandom(size))).status


def whole(machine):
    files = machine.node.files
    return {file.record.id for file in files.living() if files.path(file)}


@routine
async def test_nodes_without_a_disk_fetch_files_only_while_no_node_keeps_all(site):
    nas = await site.start("nas", down_after="off")
    pi = await site.start("pi", **NO_DISK)
    frugal = await site.start("frugal", files="on-demand", **NO_DISK)
    assert await upload(pi, "early", 1_000) == 201
    await site.until(lambda: whole(nas) == {"early"}, "nas has the file")
    shop = await site.start("shop", join=pi.peer, **NO_DISK)  # It hears of the file before it links with nas.
    await site.wait(12)
    assert not whole(shop)

    await nas.stop()
    assert await upload(pi, "late", 1_000) == 201
    await site.until(lambda: whole(shop) == {"early", "late"}, "shop has both files")
    await pi.stop()
    assert not whole(frugal)
    assert (await shop.ask("GET", "/v1/files/late")).status == 200


@pytest.mark.parametrize("limit", ["quota", "disk"])
@routine
async def test_such_copies_give_way_to_an_upload_and_not_to_each_other(site, monkeypatch, limit):
    pi = await site.start("pi", **NO_DISK)
    shop = await site.start("shop", files_max=100_000 if limit == "quota" else None, **NO_DISK)
    if limit == "disk":
        store = shop.node.files.copies.blob_store

        def disk():
            used = sum(path.stat().st_size for path in store.new_folder("x").parent.glob("*/bytes"))
            return DiskSpace(bytes=300_000, free_bytes=300_000 - used)

        monkeypatch.setattr(store, "_disk", disk)
    assert await upload(pi, "a", 60_000) == 201
    await site.until(lambda: whole(shop) == {"a"}, "shop has a copy")
    assert await upload(pi, "b", 60_000) == 201
    await site.wait(12)
    assert shop.node.files.view().states == {"complete": 1, "on-demand": 1}
    assert whole(shop) == {"a"}
    assert await upload(shop, "own", 90_000 if limit == "quota" else 250_000) == 201
    await site.wait(12)
    assert whole(shop) == {"own"}


@routine
async def test_an_unchanged_upload_renews_the_file_after_half_its_life(site):
    pi = await site.start("pi")

    async def repeat():
        return (await pi.ask("PUT", "/v1/files/daily?version=1", b"same")).status

    assert await repeat() == 201
    await site.skip(hours=11)
    assert await repeat() == 200
    await site.skip(hours=2)
    assert [await repeat(), await repeat()] == [201, 200]
    await site.skip(hours=20)
    assert (await pi.ask("GET", "/v1/files/daily")).body == b"same"


@routine
async def test_such_a_copy_gives_way_after_the_uploader_has_left_unless_it_is_the_last(site):
    pi, shop, till = [await site.start(name, files_max=100_000, **NO_DISK) for name in ("pi", "shop", "till")]
    assert await upload(pi, "a", 60_000) == 201
    await site.until(lambda: whole(shop) == whole(till) == {"a"}, "both have a copy")
    await pi.stop()
    await site.wait(5)
    assert {await upload(shop, "own", 90_000), await upload(till, "more", 90_000)} == {201, 507}
    assert "a" in whole(shop) | whole(till)
    assert (await till.ask("DELETE", "/v1/files/a")).status == 200


@routine
async def test_copies_of_tiny_files_count_with_their_blocks(site, monkeypatch):
    pi = await site.start("pi", **NO_DISK)
    shop = await site.start("shop", **NO_DISK)
    store = shop.node.files.copies.blob_store

    def disk():
        sizes = [path.stat().st_size for path in store.new_folder("x").parent.glob("*/bytes")]
        return DiskSpace(bytes=300_000, free_bytes=300_000 - sum(max(size, 8_192) for size in sizes))

    monkeypatch.setattr(store, "_disk", disk)
    for number in range(20):
        assert await upload(pi, f"tiny{number}", 10) == 201
    await site.wait(12)
    assert 0 < 300_000 - disk().free_bytes <= 300_000 // 4
    assert await upload(shop, "own", 260_000) == 201
