"""`dayfly send --name` with a folder in it."""

from tests.api.nodes import lone_node
from tests.dayfly.commands import dayfly


def test_a_folder_in_a_files_name_is_refused_with_the_line_that_works(tmp_path):
    (file := tmp_path / "p.txt").write_text("photo")
    with lone_node() as node:
        send = ("send", str(file), "--node", node.url)
        refused = dayfly(*send, "--name", "ph/q.txt")
        assert (refused.code, node.records) == (2, 0)
        assert dayfly(*send, *refused.err.partition("write: ")[2].split()).lines[0]["id"] == "ph/q.txt"
