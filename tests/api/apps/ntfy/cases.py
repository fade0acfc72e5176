"""Requests as people send them to the topic `t`, and the fields that a phone must get."""

import json
from pathlib import Path
from typing import Any, NamedTuple

SAMPLES = Path(__file__).parent / "samples"


class Case(NamedTuple):
    wanted: Any  # fields of the message, or ntfy's error code and a part of the sentence
    headers: tuple[bytes, ...] = ()
    body: bytes = b"x"
    request: str = "POST /t"


def sample(name):
    return (SAMPLES / name).read_bytes()


def as_json(text, encoding="utf-8", headers=(), **wanted):
    return Case(wanted, headers, text.encode(encoding), "POST /")


def title(sent, wanted):
    return Case({"title": wanted}, (b"Title: " + (sent.encode() if isinstance(sent, str) else sent),))


def text(body, charset, wanted):
    headers = (f"Content-Type: text/plain; charset={charset}".encode(),) if charset else ()
    return Case({"message": wanted}, headers, body)


def action(sent, **fields):
    return Case({"actions": [{"clear": False, **fields}]}, (f"Actions: {sent}".encode(),))


def query(sent, **wanted):
    return Case(wanted, (), b"", f"GET /t/publish?{sent}")


def form(wanted, *parts):
    body = b"".join(b"--B\r\nContent-Disposition: form-data; name=%b\r\n\r\n%b\r\n" % part for part in parts)
    return Case(wanted, (b"Content-Type: multipart/form-data; boundary=B",), body + b"--B--\r\n")


def shown(body, wanted):
    """Return the wanted fields of an answer, without the ids of actions, which ntfy draws at random."""
    message = json.loads(body)
    for button in message.get("actions", ()):
        del button["id"]
    return {name: message.get(name, message.get("error")) for name in wanted}


VIEW = {"action": "view", "label": "a", "url": "https://a.lan", "clear": False}
HTTP = {"action": "http", "label": "a", "url": "https://a.lan"}

AS_IN_NTFY = [
    as_json(r'{"topic":"t","message":"C:\\new\\notes.txt"}', message=r"C:\new\notes.txt"),
    as_json(r'{"topic":"t","message":"Copy to \\\\nas\\backup"}', message=r"Copy to \\nas\backup"),
    as_json(r'{"topic":"t","message":"one\ntwo\\n"}', message="one\ntwo\\n"),
    Case({"message": "one\ntwo"}, (rb"Message: one\ntwo",), b""),
    query("message=one%5Cntwo", message="one\ntwo"),
    text(rb"D:\new", "", r"D:\new"),
    as_json('{"Topic":"t","Message":"hi"}', message="hi"),
    as_json('{"topic":"t","Message":"Disk full","Priority":5}', message="Disk full", priority=5),
    as_json('{"TOPIC":"t","TAGS":["a"],"Sequence_ID":"s"}', tags=["a"], sequence_id="s"),
    as_json('{"topic":"t","message":"a","Message":null}', message="a"),
    as_json(
        '{"Topic":"t","Actions":[{"Action":"http","LABEL":"a","Url":"https://a.lan","Headers":{"X-Y":"z"}}]}',
        actions=[{**HTTP, "clear": False, "headers": {"X-Y": "z"}}],
    ),
    as_json(
        '{"topic":"t","actions":[{"action":"view","label":"a","url":"https://a.lan","clear":null}]}',
        actions=[VIEW],
    ),
    as_json(
        r'{"topic":"t","actions":[{"action":"copy","label":"a","value":"1\u007f\u00852"}]}',
        actions=[{"action": "copy", "label": "a", "clear": False, "value": "1\x7f\x852"}],
    ),
    as_json(r'{"topic":"t","message":"cut \ud83d"}', message="cut \ufffd"),
    as_json(r'{"topic":"t","title":"\ude00 \ud83d\ude00"}', title="\ufffd 😀"),
    as_json(r'{"topic":"t","message":"\\ud83d"}', message=r"\ud83d"),
    Case({"message": "hi"}, (), b'{"topic":"t","message":"hi"}', "POST /?up=1"),
    title("Gr=?UTF-8?B?w7w=?=n", "Grün"),
    title("测试 =?UTF-8?B?w7w=?=", "测试 ü"),
    title("Größe =?UTF-8?B?w7w=?=", "Größe ü"),
    title("=?UTF-8?B?w7w=?= =?iso-8859-1?q?a_=FC?= x", "üa ü x"),
    title("=?UTF-8?Q?=C3?= =?UTF-8?Q?=BC?=", "ü"),
    title("1 =? 2", "1 =? 2"),
    title("voilà", "voilà"),
    Case({"click": "https://a.lan/Tür/1"}, (b"Click: https://a.lan/T=?UTF-8?B?w7w=?=r/1",)),
    action(r"""http, a, https://a.lan, body='{"q":"say \"hi\""}'""", **HTTP, body=r'{"q":"say \"hi\""}'),
    action(r"""http, a, https://a.lan, body='{"p":"C:\\new"}'""", **HTTP, body=r'{"p":"C:\\new"}'),
    action(r'''http, a, https://a.lan, body="\"it\'s\", \\"x"''', **HTTP, body=r""""it\'s", \"x"""),
    action("view, a, URL=https://a.lan", **VIEW),
    action("Action=view, LABEL=a, Url=https://a.lan, Clear=no", **VIEW),
    action('[{"Action":"view","Label":"a","URL":"https://a.lan","Clear":null}]', **VIEW),
    query("message=T%C3%BCr", message="Tür"),
    text("Tür".encode(), "ISO-8859-1", "Tür"),
    Case({"message": "gf8=", "encoding": "base64"}, (b"Content-Encoding: aes128gcm",), b"\x81\xff"),
]

BEYOND_NTFY = [
    text(sample("utf16-no-mark.txt"), "utf-16le", "Backup done"),
    text(sample("latin1.txt"), "ISO-8859-1", "Säkerhetskopia klar"),
    text(sample("utf16.txt"), "", sample("utf16.txt").decode("utf-16").strip()),
    text(sample("mark.txt"), "", sample("mark.txt")[3:].decode().strip()),
    text("Диск полон".encode("cp1251"), "windows-1251", "Диск полон"),
    text("完了しました".encode("shift_jis"), "Shift_JIS", "完了しました"),
    as_json('{"topic":"t","message":"Tür"}', "utf-8-sig", message="Tür"),
    as_json('{"topic":"t","message":"Tür"}', "utf-16", message="Tür"),
    as_json('{"Topic":"t","Message":"Tür 20 €"}', "cp1252", message="T\ufffdr 20 \ufffd"),
    as_json(
        '{"topic":"t","message":"Диск"}',
        "koi8-r",
        (b"Content-Type: application/json; charset=koi8-r",),
        message="Диск",
    ),
    as_json('{"topic":"t","text":"hi","body":{}}', message="hi"),
    as_json('{"topic":"t","text":"other","message":"hi"}', message="hi"),
    title(b"20 \x80 due", "20 \ufffd due"),
    title("=?koi8-r?B?5MnTyw==?=", "Диск"),
    title("=?utf-8?b?w7w?=", "ü"),
    query("message=Tür".encode().decode("latin-1"), message="Tür"),
    query("title=K\xfcche&message=caf%E9", title="K\ufffdche", message="caf\ufffd"),
    query("Message=hi&TITLE=Door&Priority=HIGH", message="hi", title="Door", priority=4),
    query("tags=a&tags=b,c", tags=["a", "b", "c"]),
    Case({"tags": ["a", "b"]}, (b"Tags: a", b"Tags: b")),
    Case({"actions": [VIEW, VIEW]}, (b"Actions: view, a, https://a.lan;",) * 2),
    action(r'http, a, https://a.lan, body="C:\\", Headers.X=1', **HTTP, body=r"C:\\", headers={"X": "1"}),
    Case({"content_type": "text/markdown"}, (b"Markdown: on",)),
    Case({"topic": "t", "message": "x"}, request="POST /t/"),
    Case({"topic": "t", "message": "x"}, request="POST //t"),
    Case({"topic": "t", "title": "a"}, request="PUT /t/?title=a"),
    Case(
        {"title": "Door", "priority": 4, "tags": ["a"]},
        (b"Dayfly-Title: Door", b"Dayfly-Priority: high", b"Dayfly-Tags: a"),
    ),
    form({"message": "hi"}, (b'"message"', b"hi")),
    form({"message": "long", "title": "a"}, (b'"message"', b"long" + b" " * 200_000), (b'"title"', b"a")),
    form(
        {"message": r"D:\new", "title": "Tür", "priority": 5},
        (b'"Title"', "Tür".encode()),
        (b'"priority"', b"5"),
        (b'"message"; filename="a.txt"', r"D:\new".encode("utf-16")),
    ),
]

TOKEN = b"view, a, https://a.lan/?token=" + b"t" * 700
REFUSED = [
    Case((40004, "not a time"), (), b'{"topic":"t","Message":"hi","delay":"soon"}', "POST /"),
    Case((40013, "not an http"), (), b'{"topic":"t","attach":"a.png"}', "POST /"),
    Case((40042, "template needs JSON"), request="POST /t?template=yes"),
    Case((40009, "no topic"), (), b'{"message":"a"}', "POST /"),
    Case((40024, "$.tags"), (), b'{"topic":"t","tags":"a"}', "POST /"),
    Case((40024, "twice"), (), b'{"topic":"t","message":"a","message":1,"Message":"b"}', "POST /"),
    Case((40024, "actions"), (), b'{"topic":"t","actions":7}', "POST /"),
    Case((40024, "nested"), (), b'{"topic":"t","x":' + b"[" * 400_000, "POST /"),
    Case((40018, "65536"), (), b'{"topic":"t","actions":[' + b"{}," * 30_000 + b"{}]}", "POST /"),
    Case((40014, "whole body"), (b"Attach: http://a.lan",), body=b"\x89PNG\r\n\x1a\n\0\0\0\rIHDR"),
    Case((40014, "Content-Encoding"), (b"Content-Encoding: gzip",), body=b"\x1f\x8b\x08\0"),
    Case(
        (41301, "2048 bytes together, and have 2122; shorten `click`"),
        (b"Click: https://a.lan/" + b"c" * 2100,),
    ),
    Case((41301, "shorten `actions`"), (b"Actions: " + b";".join([TOKEN] * 3),)),
    Case((41301, "shorten `title`"), (b"Title: " + b"t" * 2040, b"Cache: no")),
    form((40014, "curl -T"), (b'"file"; filename="a.png"', b"\x89PNG")),
    form((40000, "'colour' is unknown"), (b'"colour"', b"red")),
    form((40004, "not a time"), (b'"delay"', b"soon")),
    form((41301, "at most 64"), *[(b'"tags"', b"a")] * 65),
    form((40000, "headers of more than 65536"), (b'"message"' + b";a=b" * 20_000, b"hi")),
    form((40000, "headers of more than 65536"), (b'"message"' + b"\r\na: b" * 20_000, b"hi")),
    form((41301, "shorten `tags`"), (b'"tags"', b"," * 70_000)),
    Case((40024, "at most 100000 fields"), (), b'{"topic":"t"' + b',"x":0' * 100_000 + b"}", "POST /"),
    Case(
        (40000, "before its last boundary"), (b"Content-Type: multipart/form-data; boundary=B",), b"--B\r\nx"
    ),
    Case((40000, "names no boundary"), (b"Content-Type: multipart/form-data",)),
    *[Case((40010, "cannot be a topic"), request=f"POST /{name}") for name in ("status", "docs", "metrics")],
    *[
        Case((40010, "cannot be a topic"), request=f"PUT /{name}")
        for name in ("healthz", "status/disk", "docs/")
    ],
    *[
        Case((40401, "slash"), request=sent)
        for sent in ("POST /t//a", "POST /t/a/", "GET /t/json/", "GET /t/send/")
    ],
]
