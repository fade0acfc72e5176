"""Records and phrases on which the node's loose search and the dashboard must agree."""

import json

RECORDS = {
    "find/x1": ("open", {"series": "door"}),
    "find/tagged": ("slow", {"tags": "db7,warning", "priority": "4"}),
    "find/json": ('{"order":4711,"item":"lamp"}', {}),
    "find/bold": ("**Disk full** on the NAS", {"type": "text/markdown"}),
    "find/long": ("hay " * 20_000 + "needle", {}),
    "find/street": ("Stra\u00dfe am Cafe\u0301, 12:47:11", {}),
    "find/markup": ("<img src=x onerror=alert(1)>", {}),
}

# Each phrase finds only this record.
FINDS = {
    "find/door": "find/x1",
    "door open": "find/x1",
    "db7": "find/tagged",
    "high": "find/tagged",
    "warning": "find/tagged",
    '"order": 4711': "find/json",
    "ORDER 4711": "find/json",
    "4711": "find/json",
    "{": "find/json",
    "full on the": "find/bold",
    "needle ": "find/long",
    "strasse am caf\u00e9": "find/street",
    "<img src=x onerror=alert(1)>": "find/markup",
}
FINDS_NOTHING = ["4711 order", '"order": 47,', "l.mp"]


def post_samples(node):
    for id, (raw, attributes) in RECORDS.items():
        body = json.dumps({"id": id, "raw": raw, "attributes": attributes})
        assert node.ask("POST", "/v1/records", body, content_type="application/json").status == 201
