"""A node and the real ntfy server get the same requests. They may differ only as the docs say."""

import re
from fnmatch import fnmatchcase

import pytest

from tests.api.apps.ntfy.conversations import CONVERSATIONS
from tests.api.apps.ntfy.original import ntfy_server
from tests.api.apps.ntfy.talk import Talk
from tests.foreign import need
from tests.processes import ROOT, cluster

# For each row in the docs, globs for the lines of `compare` that it explains. Each must match a line.
EXPLAINS = {
    "the text of an error": ["*.refusal.error: ['\"]* -> ['\"]*", "*.refusal.link: '*' -> absent"],
    "a page of another site": ["*.cors: '[*]' -> None"],
    "a topic or sequence id in the path that is not valid": [
        "long topic: 40401 -> 40009",
        "bad sequence in path: 40401 -> 40049",
    ],
    "a topic such as `status` or `metrics`": ["topic of a page: 200 -> 40010"],
    "`POST /TOPIC/`": ["trailing slash: 40401 -> 200"],
    "a parameter in upper case": ["upper-case query: *.title: absent -> 'a'"],
    "`Tags` twice": ["repeated tags: *.tags.1: absent -> 'b'"],
    "a multipart form": ["form: *.message: '--B*' -> 'hi'"],
    "JSON with `text` instead of `message`": ["json text: *.message: 'triggered' -> 'a'"],
    "JSON with a word as `priority`": ["json priority word: 40024 -> 200"],
    "a text that is not UTF-8": [
        "latin-1: *.attachment.type: 'text/plain; charset=iso-8859-1' -> 'text/plain'",
        "*.warning: absent -> 'the body became an attachment, *",
    ],
    "an encoded word with invalid base64": ["damaged word: *.title: '=?UTF-8?B?!?= x' -> 'x'"],
    "a text of 4,096 bytes or more": [
        "long text: *.attachment.*: * -> absent",
        "long text: *.message: * -> 'xxx*",
    ],
    "`Cache: no`": ["no cache: *.expires: absent -> 'a time'", "feed *: [456].*.expires: absent -> 'a time'"],
    "a delay of more than 3 days": ["delay In: 4d: 40006 -> 200"],
    "a time with a word that is not known": ["delay At: tomorow 11:59pm: 200 -> 40004"],
    "JSON with `in` or `at` instead of `delay`": ["delay json in: 2.events*"],
    "a file with a delay": ["delay file: 200 -> 40014"],
    "`since=1d`": ["since 1d: 40008 -> 200"],
    "a poll with `since` over two minutes ahead": ["since 4000000000: 4.events*"],
    "a clear or delete before a later message of its series": [
        "delete and post again: 4.events.[12].*",
    ],
    "an event of `/sse`": [
        "poll sse: *.events.?.id: absent -> 'ID?'",
        "feed sse: *.events.0.id: absent -> 'ID?'",
    ],
    "a message without a series on `/ws`": ["feed ws: *.sequence_id: 'ID?' -> absent"],
    "an answer of more than 4,096 bytes": [
        "up largest: 1.events.0.message: *",
        "up largest: 1.events.0.encoding: 'base64' -> absent",
    ],
    "the link of an attachment": ["*.url: 'http://HOST/file/ID0.*' -> 'http://HOST/file/c*/ID0.*'"],
    "the `type` of an HTML attachment": [
        "file of html: *.attachment.type: 'text/html; charset=utf-8' -> 'text/html'"
    ],
    "the download of HTML or CSV": [
        "file of html: 3.type: 'text/plain' -> 'application/octet-stream'",
        "file of text: 3.type: 'text/csv' -> 'application/octet-stream'",
    ],
    "`HEAD` of an attachment": ["file *: 4.type: None -> '*'"],
    "a template with `if`, `range`, pipes or functions": ["template logic: 200 -> 40043"],
    "the templates `alertmanager` and `grafana`": [
        "template alertmanager: *.title: * -> 'Firing: DiskFull'",
        "template alertmanager: *.message: * -> 'Firing: DiskFull on nas*",
        "template grafana: *.title: * -> 'Firing: DiskFull'",
    ],
    "the template `github`": ["template github: 200 -> 40047"],
    "`X-Poll-ID`": ["poll request: 200 -> 40000"],
    "UnifiedPush with more than 4,096 bytes": ["up too large: 200 -> 41301"],
    "the Matrix gateway": ["matrix: 200 -> 40401"],
}


def documented():
    """Map the first cell of each row to what it says of ntfy and of Dayfly."""
    page = (ROOT / "docs/reference/ntfy.md").read_text(encoding="utf-8")
    section = page.split("\n## Differences from ntfy\n")[1].split("\n## ")[0]
    rows = [line.strip("| ").split(" | ") for line in section.splitlines() if line.startswith("|")]
    return {what: (theirs, ours) for what, theirs, ours in rows[2:]}


def compare(name, theirs, ours):
    """Yield a line for each value that differs. A different outcome ends the comparison."""
    for path in theirs | ours:
        step, _, field = path.partition(".")
        if field == "status":
            outcomes = [seen.get(f"{step}.refusal.code", seen.get(path)) for seen in (theirs, ours)]
            if outcomes[0] != outcomes[1]:
                yield f"{name}: {outcomes[0]} -> {outcomes[1]}"
                return
        values = [repr(seen[path]) if path in seen else "absent" for seen in (theirs, ours)]
        if values[0] != values[1]:
            yield f"{name}: {path}: {values[0][:100]} -> {values[1][:100]}"


@pytest.mark.heavy
def test_a_node_differs_from_ntfy_exactly_as_the_docs_say():
    need("ntfy")
    found = []
    with cluster() as made, ntfy_server(attachments=True) as original:
        (node,) = made.start(1)
        for number, (name, converse) in enumerate(CONVERSATIONS.items()):
            talks = [Talk(server.port, f"c{number}") for server in (original, node)]
            for talk in talks:
                converse(talk)
            found += compare(name, *(talk.seen for talk in talks))
    rows = documented()
    globs = [(row, glob) for row in rows for glob in EXPLAINS.get(row, ["(no request shows it)"])]
    unlisted = [line for line in found if not any(fnmatchcase(line, glob) for _, glob in globs)]
    gone = [f"{row}: {glob}" for row, glob in globs if not any(fnmatchcase(line, glob) for line in found)]
    assert not unlisted + gone, "\n".join(["Not in the docs:", *unlisted, "No longer different:", *gone])
    assert rows.keys() == EXPLAINS.keys()
    for row, cells in rows.items():
        for cell, side in zip(cells, (r": (\d{5}) ->", r"-> (\d{5})$"), strict=True):
            codes = {code for glob in EXPLAINS[row] for code in re.findall(side, glob)}
            assert set(re.findall(r"\b[45]\d{4}\b", cell)) == codes, row
