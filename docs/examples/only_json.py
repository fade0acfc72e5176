"""A validator of your own: two nodes that accept only records whose text is JSON.

    python docs/examples/only_json.py '{"celsius": 21.4}' 'hello'

docs/embedding.md explains it.
"""

import json
import sys

from dayfly import ACCEPT, Client, NodeRefused, Outcome, StoredRecord, Verdict, run_node


class OnlyJson:
    """Reject a record whose text is not JSON. The node does not ask about retractions and alarms."""

    name = "only-json"

    def check(self, record: StoredRecord, wall_ms: int) -> Verdict:
        """Judge one record. It must get the same verdict on every node."""
        try:
            json.loads(record.raw)
        except ValueError as error:
            return Verdict(Outcome.REJECT, "not-json", f"the text is not JSON: {error}")
        return ACCEPT


def main(*texts: str) -> None:
    """Post each text to one node, and list the records of the other."""
    with (
        run_node(validators=[OnlyJson()]) as first,
        run_node(validators=[OnlyJson()], join=first.peer) as second,
    ):
        client = Client(first.url)
        for text in texts:
            try:
                client.post(text, wait="all")
            except NodeRefused as refused:
                print(f"{text}: {refused}")
        print("the second node has", [record.raw for record in Client(second.url).list()])


if __name__ == "__main__":
    main(*sys.argv[1:])
