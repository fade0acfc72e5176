"""Read the records and checks of a node."""


def texts(node, prefix):
    return [record["raw"] for record in node.get(f"/v1/records?prefix={prefix}")["records"]]


def checks(node):
    return {row["name"]: row["check"] for row in node.get("/v1/series?waiting=1")["series"]}
