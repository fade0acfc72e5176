"""A node that gets old values after newer ones, as at the end of a partition."""

from contextlib import ExitStack, contextmanager

from dayfly import Client, run_node
from tests.processes import wait_until


@contextmanager
def late_values(name, *texts):
    """Provide a node's URL, and a function that lets these values, which were set elsewhere, reach it."""
    with ExitStack() as stack:
        far = stack.enter_context(run_node())
        ids = [Client(far.url).set(name, text).id for text in texts]
        near = stack.enter_context(run_node())

        def heal():
            stack.enter_context(run_node(join=[near.peer, far.peer]))
            wait_until(lambda: all(map(Client(near.url).get, ids)), "the old values arrive")

        yield near.url, heal
