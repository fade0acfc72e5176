"""`GET /v1/topics` counts what a reader sees."""

from api.routes.topics import KEYS_MAX, TOPICS_MAX
from tests.api.nodes import lone_node


def test_hidden_records_and_older_values_do_not_count_and_the_answer_is_bounded():
    with lone_node() as node:
        assert node.ask("PUT", "/v1/series/backups/nightly?in=26h&back=back", "no backup").status == 201
        assert node.get("/v1/topics") == {"topics": [], "more": False, "records": 0, "next_expiry": None}
        node.post("no topic", "plain")
        node.post_batch([str(n) for n in range(KEYS_MAX + 1)], "logs/deep/")
        for raw in "123":
            node.ask("PUT", "/v1/series/home/temp", raw)
        answer = node.get("/v1/topics")
        counts = [(t["prefix"], t["records"], len(set(t["latest"]))) for t in answer["topics"]]
        assert counts == [("", 1, 1), ("home/", 1, 1), ("logs/", KEYS_MAX + 1, KEYS_MAX)]
        assert answer["next_expiry"] == node.get("/v1/records/plain")["expires_at"]
        for n in range(TOPICS_MAX):
            node.post("x", f"t{n}/1")
        answer = node.get("/v1/topics")
        assert (len(answer["topics"]), answer["more"]) == (TOPICS_MAX, True)
        assert answer["records"] == KEYS_MAX + 3 + TOPICS_MAX
