"""What a node tells its clients about itself."""

from api.trouble import trouble_of
from tests.api.live import live


async def test_a_node_with_room_is_full_while_it_lacks_saved_records():
    async with live() as it:
        assert trouble_of(it.node) == ""
        it.node.cluster.note_left_out()
        assert not it.node.is_full()
        assert trouble_of(it.node) == "full"
