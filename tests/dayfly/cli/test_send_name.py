"""`dayfly send --name` with a folder in it."""

import io

import pytest

from dayfly import Client
from tests.api.nodes import lone_node
from tests.dayfly.commands import dayfly


def test_a_folder_in_a_files_name_is_refused_with_the_line_that_works(tmp_path):
    (file := tmp_path / "p.txt").write_text("photo")
    with lone_node() as node:
        send = ("send", str(file), "--node", node.url)
        refused = dayfly(*send, "--name", "ph/q.txt")
        assert (refused.code, node.records) == (2, 0)
        assert dayfly(*send, *refused.err.partition("write: ")[2].split()).lines[0]["id"] == "ph/q.txt"


def test_python_refuses_it_too():
    with lone_node() as node, pytest.raises(ValueError, match="give id='ph/q"):
        Client(node.url).send(io.BytesIO(b"photo"), name="ph/q.txt")


def test_with_an_id_the_name_may_be_a_path(tmp_path):
    (file := tmp_path / "p.txt").write_text("photo")
    with lone_node() as node:
        sent = dayfly("send", str(file), "--id", "today", "--name", str(file), "--node", node.url)
        assert (sent.code, [(line["id"], line["name"]) for line in sent.lines]) == (0, [("today", "p.txt")])
