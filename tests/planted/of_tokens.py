"""Planted bugs in the token table."""

from cluster.tables.exchange import Exchange
from cluster.tables.polls import Polls
from cluster.tokens import table
from tests.planted.bug import Bug, case
from tests.sim import test_tokens as tokens

STORY = case(tokens.run_story, 1)


def last_writer_wins(patch):
    patch.setattr(table.TokenTable, "supersedes", lambda self, new, held: new != held)


def no_table_on_a_new_link(patch):
    original = Exchange.link_up

    def link_up(self, event, now, *, awaited):
        if not (effects := original(self, event, now, awaited=awaited)):
            return []
        first, *rest = effects
        return [type(first)(first.peer, first.table, []), *rest]

    patch.setattr(Exchange, "link_up", link_up)


def failed_write_counts(patch):
    original = Polls.saved
    patch.setattr(
        Polls, "saved", lambda self, event: original(self, type(event)(event.table, event.version, ok=True))
    )


BUGS = (
    Bug(
        "last-writer-wins",
        "A node that was off revives a revoked token.",
        last_writer_wins,
        STORY,
        "undone",
    ),
    Bug(
        "table-after-records",
        "A revoked token reads new records until the next sync round.",
        no_table_on_a_new_link,
        STORY,
        "passed a revocation",
    ),
    Bug("unsaved-confirmed", "A full disk confirms.", failed_write_counts, STORY, "false confirmation"),
)
