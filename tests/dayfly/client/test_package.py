"""The public package, as the interpreter shows it."""

import pickle
import pydoc
import re

import pytest

import dayfly
from node.version import VERSION


@pytest.mark.heavy
def test_dir_and_help_show_the_public_names():
    assert [name for name in dir(dayfly) if not name.startswith("__")] == dayfly.__all__
    assert dayfly.__version__ == VERSION
    page = pydoc.plain(pydoc.render_doc(dayfly))
    # pydoc wraps a long signature.
    for signature in (r"class Client\(", r"run_node\([\s|]*\*", r"async post\([\s|]*self,[\s|]*raw"):
        assert re.search(signature, page)


@pytest.mark.parametrize(
    "error",
    [
        dayfly.NodeRefused(507, "not-durable", "the disk is full", 2.0, subcode="unchanged"),
        dayfly.NodeUnreachable("silent"),
        dayfly.BadOption("wrong"),
    ],
)
def test_errors_share_a_base_and_survive_pickling(error):
    copy = pickle.loads(pickle.dumps(error))  # noqa: S301 - our own bytes
    assert (type(copy), str(copy), vars(copy)) == (type(error), str(error), vars(error))
    assert isinstance(copy, dayfly.DayflyError)
