"""The renewal of announcements goes on while the disk cannot be read."""

import math
from random import Random
from unittest.mock import Mock

from node.apps.files.announcements import Announcements
from node.apps.files.snapshots import Lookups
from storage import StoreUnreadable
from tests.api.access.endpoints import ADMIN, private_node


async def test_an_announcement_that_names_an_unreadable_record_is_visited_again():
    async with private_node() as endpoints:
        await endpoints.json("PUT /v1/folders/v/", ADMIN, b'{"origin": "o", "coming": ["a"]}')
        node, get = endpoints.node, Mock(side_effect=StoreUnreadable("disk I/O error"))
        lookups = Lookups(get, node.tombstone, node.ends_at, node.series)
        announcements = Announcements(node.uploads, lookups, node.config.ttl_ms, Random(0))
        (id,) = node.files.indexes
        assert node.wall_ms() < await announcements._visit(id) < math.inf
        get.assert_called_once_with("v/a")
