"""Records of every kind that a name can have, and near misses; and how to list them."""

from hashlib import md5
from urllib.parse import urlencode

from cluster.protocol.messages import WireRecord
from validator.label import join_label
from validator.manifest import FILE_TYPE
from validator.series import ENDED_TAG, id_under, value_id

NAMES = [
    *("home/temp", "home/temp2", "home/temp~2", "home/room/temp", "home/room/light", "home/", "jobs/db"),
    *("door", "doors", "é/a b ", "a+b&c/100% ", "\ufeffmark"),
    *("long/" + "x/" * 124 + end for end in "ab"),
    *("long/" + "🦔" * 62 + end for end in "ab"),
]


def draw(rng, count):
    """Return the attributes of up to `count` records, by id."""
    records = {}
    for number in range(count):
        name, suffix = rng.choice(NAMES), f"{number:0{rng.choice([12, 20, 32])}}"
        id, series = value_id(name, suffix)
        id, attributes = rng.choice(
            [
                (id, {"series": series}),
                (id, {"series": series, "ends": "clear"}),
                (id, {"series": series, "type": FILE_TYPE}),
                (id, {"series": series, "tags": "warning,report-missing"}),
                (id_under(name, suffix), {"tags": ENDED_TAG}),
                (id_under(name, suffix), {"tags": f"a,{ENDED_TAG}", "series": "other"}),
                (id_under(name, suffix), {"title": ENDED_TAG}),
                (f"home/{suffix}", {"series": rng.choice(["room/temp", "//door", "//%"])}),
                (name, {}),
                (name, {"series": "other"}),
            ]
        )
        records.setdefault(id, attributes)
    return records


def admit(node, records):
    """Store these attributes by id, as records from a peer."""
    before, signature = len(node), md5(b"x").hexdigest()
    labels = {id: join_label(attributes) for id, attributes in records.items()}
    node.admit(
        [WireRecord(id, "x", signature, node.wall_ms(), label) for id, label in labels.items()], "peer"
    )
    assert len(node) == before + len(records)


def query(**parameters):
    return f"?{urlencode(parameters, doseq=True)}"


async def paged(it, token, direction, cursor, **parameters):
    records = []
    while True:
        page = await it.get_json(token, f"/v1/records{query(**parameters, **{direction: cursor})}")
        records, cursor = records + page["records"], page["next"]
        if not page["more"]:
            return records


def ids(records):
    return [record["id"] for record in records]
