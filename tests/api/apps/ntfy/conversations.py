"""What clients ask of an ntfy server. Each conversation is a function of a `Talk`."""

import json

from tests.api.apps.ntfy.cases import AS_IN_NTFY

PNG = b"\x89PNG\r\n\x1a\n\0\0\0\rIHDR" + bytes(range(256))


def asks(request, *headers, body=b""):
    return lambda talk: talk.ask(request, *headers, body=body)


def posts(*headers, body=b"x", path="/TOPIC"):
    """Post, and poll for what was stored."""

    def run(talk):
        talk.post(*headers, body=body, path=path)
        talk.poll()

    return run


def posts_json(**fields):
    return posts(body=json.dumps({"topic": "TOPIC_"} | fields), path="/")


def uploads(*headers, body=PNG, path="/TOPIC"):
    def run(talk):
        event = talk.ask(f"PUT {path}", *headers, body=body)
        talk.poll()
        talk.download(event)
        talk.download(event, "HEAD")

    return run


def renders(template, data, *headers):
    return posts("Template: yes", f"Message: {template}", *headers, body=json.dumps(data))


def polls(query, *headers):
    def run(talk):
        talk.post("Title: Disk", "Priority: 5", "Tags: a,b", body="full")
        second = talk.post("Priority: low", "Tags: a", body="two\nlines")
        talk.post(body="plain")
        talk.ask(f"GET /TOPIC/{query}".replace("SECOND", second["id"]), *headers)

    return run


def listens(form):
    def run(talk):
        with talk.feed(f"/TOPIC,TOPIC-b/{form}") as receive:
            for request, headers, body in (
                ("POST /TOPIC", ("Title: Größe", "Priority: 4", "Tags: a,b"), "two\nlines"),
                ("POST /TOPIC-b", ("Cache: no",), "not stored"),
                ("POST /TOPIC/disk", (), "90 %"),
                ("PUT /TOPIC/disk/clear", (), ""),
                ("DELETE /TOPIC/disk", (), ""),
            ):
                talk.ask(request, *headers, body=body)
                receive()

    return run


def waits(*requests):
    """Plan a message, send `requests`, in which `FIRST` is its id, and poll with and without `scheduled`."""

    def run(talk):
        first = talk.post(
            "In: 1h", "Title: Late", path="/TOPIC" if "FIRST" in str(requests) else "/TOPIC/job"
        )
        for request in requests:
            talk.ask(request.replace("FIRST", first["id"]), body="y" if request.startswith("POST") else "")
        talk.poll()
        talk.poll("scheduled=1")

    return run


def sequence(*requests):
    def run(talk):
        for request in requests:
            talk.ask(request, body="x" if request.startswith("POST") else "")
        talk.poll()

    return run


def filtered_feed(talk):
    with talk.feed("/TOPIC/json?priority=5") as receive:
        talk.post(body="quiet")
        talk.post("Priority: 5", body="loud")
        receive()


def feed_with_history(talk):
    # ntfy fans out after it has answered, so a feed that opens before that gets the message twice.
    with talk.feed("/TOPIC/json") as receive:
        talk.post(body="old")
        receive()
    with talk.feed("/TOPIC/json?since=all") as receive:
        receive()
        talk.post(body="new")
        receive()


def delete_by_id(talk):
    talk.ask(f"DELETE /TOPIC/{talk.post()['id']}")
    talk.poll()


def delete_and_filter(talk):
    talk.post("Priority: 5", "Tags: a", path="/TOPIC/disk")
    talk.ask("PUT /TOPIC/disk/clear")
    talk.ask("DELETE /TOPIC/disk")
    for query in ("priority=5", "tags=a", "priority=3", "since=latest"):
        talk.poll(query)


def latest_of_two(talk):
    for path in ("/TOPIC", "/TOPIC", "/TOPIC-b", "/TOPIC-b"):
        talk.post(path=path)
    talk.ask("GET /TOPIC,TOPIC-b/json?poll=1&since=latest")


_ALERT = {
    "status": "firing",
    "labels": {"alertname": "DiskFull", "instance": "nas", "severity": "critical"},
    "annotations": {"summary": "/srv is full"},
    "startsAt": "2026-01-02T03:04:05Z",
    "generatorURL": "https://prometheus.example/graph",
}
_HOOK = json.dumps({"status": "firing", "title": "DiskFull", "message": "/srv is full", "alerts": [_ALERT]})
_STAR = json.dumps({"action": "created", "starred_at": "2026", "sender": {"login": "a"}, "repository": {}})
_FORM = b'--B\r\nContent-Disposition: form-data; name="message"\r\n\r\nhi\r\n--B--\r\n'
_VIEW = "view, Open, https://a.example"

CONVERSATIONS = {
    **{f"input {n}": asks(c.request, *c.headers, body=c.body) for n, c in enumerate(AS_IN_NTFY)},
    "body": posts(body="Backup done"),
    "empty body": posts(body=""),
    "padded body": posts(body="  hi \n"),
    "put": sequence("PUT /TOPIC"),
    "get": sequence("GET /TOPIC/publish?message=a&title=b", "GET /TOPIC/send?m=a", "GET /TOPIC/trigger"),
    "head": sequence("HEAD /TOPIC/trigger"),
    "headers": posts("X-Title: a", "X-Priority: urgent", "X-Tags: a, b", "X-Click: https://a.example"),
    "short headers": posts("t: a", "p: 2", "ta: a", "m: hi", body=""),
    "query": posts(path="/TOPIC?title=a&prio=min&tag=a,b&click=https://a.example&md=1"),
    "header and query": posts("Title: header", path="/TOPIC?title=query"),
    "body and Message": posts("Message: header"),
    "default priority": posts("Priority: 3"),
    "browser priority": posts("Priority: u=1, i"),
    "icon": posts("Icon: https://a.example/i.png"),
    "markdown": posts("Markdown: yes"),
    "markdown type": posts("Content-Type: text/markdown"),
    "actions": posts(f"Actions: {_VIEW}, clear=true; broadcast, Go, extras.a=b; copy, Code, 123"),
    "http action": posts("Actions: http, Shut, https://a.example, method=PUT, headers.A=b, body=c"),
    "no cache": posts("Cache: no"),
    "no firebase": posts("Firebase: no"),
    "json": posts_json(message="a", title="b", tags=["c"], priority=4, click="https://a.example"),
    "json markdown": posts_json(message="a", markdown=True, icon="https://a.example/i.png"),
    "json without text": posts_json(),
    "json unknown key": posts_json(message="a", colour="red"),
    "json text": posts_json(text="a"),
    "json priority word": posts_json(message="a", priority="high"),
    "form": posts("Content-Type: multipart/form-data; boundary=B", body=_FORM),
    "latin-1": posts(body="Säkerhetskopia klar".encode("latin-1")),
    "damaged word": posts("Title: =?UTF-8?B?!?= x"),
    "repeated tags": posts("Tags: a", "Tags: b"),
    "upper-case query": posts(path="/TOPIC?Title=a"),
    "trailing slash": posts(path="/TOPIC/"),
    "long text": posts(body="x" * 5000),
    "bad priority": posts("Priority: 9"),
    "bad icon": posts("Icon: nothing"),
    "bad action": posts("Actions: jump, a"),
    "action without link": posts("Actions: view, a"),
    "four actions": posts("Actions: " + "; ".join([_VIEW] * 4)),
    "json empty topic": posts_json(topic=""),
    "bad json": posts(body="{", path="/"),
    "json without topic": posts(body='{"message":"a"}', path="/"),
    "json bad topic": posts_json(topic="a b"),
    "json bad priority": posts_json(priority=9),
    "long topic": posts(path="/" + "x" * 65),
    "reserved topic": posts(path="/docs"),
    "topic of a page": posts(path="/status"),
    "e-mail": posts("Email: a@a.example"),
    "call": posts("Call: +12025550100"),
    "delay": posts("In: 30m"),
    **{
        f"delay {header}": posts(header)
        for header in (
            *("In: never", "In: 5s", "In: 10s", "In: 4d", "In: 8d", "X-Delay: 1h30m", "Delay: 2 days"),
            *("At: 1700000000", "At: 4000000000", "At: tomorrow, 10am", "At: tomorow 11:59pm"),
        )
    },
    "delay in query": posts(path="/TOPIC?delay=20+min"),
    "delay json": posts_json(message="a", delay="1h"),
    "delay json in": posts_json(message="a", **{"in": "1h"}),
    "delay uncached": posts("In: 1h", "Cache: no"),
    "delay file": posts("In: 1h", body=PNG),
    "delay link": posts("In: 1h", "Attach: https://a.example/c.jpg"),
    "waiting": waits(
        "GET /TOPIC/json?poll=1&sched=1&title=Other", "GET /TOPIC/json?poll=1&sched=1&since=latest"
    ),
    "waiting replaced": waits("POST /TOPIC/job?in=2h"),
    "waiting sent now": waits("POST /TOPIC/job"),
    "waiting cancelled": waits("DELETE /TOPIC/job"),
    "waiting cleared": waits("PUT /TOPIC/job/clear"),
    "waiting replaced by id": waits("POST /TOPIC/FIRST?in=2h"),
    "waiting cancelled by id": waits("DELETE /TOPIC/FIRST"),
    "bad sequence in path": posts(path="/TOPIC/a.b"),
    "bad sequence": posts("X-Sequence-ID: a b"),
    "health": asks("GET /v1/health"),
    "unknown route": asks("GET /TOPIC/nothing"),
    "no upgrade": asks("GET /TOPIC/ws"),
    "auth": asks("GET /TOPIC/auth"),
    **{f"poll {form}": polls(f"{form}?poll=1") for form in ("json", "sse", "raw")},
    "poll by header": polls("json", "X-Poll: 1", "X-Tags: b"),
    "poll nothing": asks("GET /TOPIC/json?poll=1"),
    **{
        f"filter {query}": polls(f"json?poll=1&{query}")
        for query in ("priority=high,5", "p=3", "p=9", "tags=a", "tags=a,b", "title=Disk", "message=plain")
    },
    "filter id": polls("json?poll=1&id=SECOND"),
    **{
        f"since {value}": polls(f"json?poll=1&since={value}")
        for value in ("all", "none", "latest", "10m", "1h30m", "1d", "1700000000", "4000000000", "soon")
    },
    "since id": polls("json?poll=1&since=SECOND"),
    "since unknown id": polls("json?poll=1&since=aaaaaaaaaaaa"),
    "since latest of two": latest_of_two,
    "scheduled": polls("json?poll=1&scheduled=1"),
    "update": sequence("POST /TOPIC/disk", "POST /TOPIC?sid=disk"),
    "clear by get": sequence("POST /TOPIC/disk", "GET /TOPIC/disk/clear"),
    "clear": sequence("POST /TOPIC/disk", "PUT /TOPIC/disk/clear", "PUT /TOPIC/disk/read"),
    "delete": sequence("POST /TOPIC/disk", "DELETE /TOPIC/disk"),
    "delete unknown": sequence("DELETE /TOPIC/disk"),
    "delete and filter": delete_and_filter,
    "delete by id": delete_by_id,
    "delete and post again": sequence("POST /TOPIC/disk", "DELETE /TOPIC/disk", "POST /TOPIC/disk"),
    **{f"feed {form}": listens(form) for form in ("json", "sse", "raw", "ws")},
    "feed filtered": filtered_feed,
    "feed with history": feed_with_history,
    "file picture": uploads(),
    "file named": uploads("Filename: a.png", "Message: look", "Title: Door"),
    "file of text": uploads(body=b"a,b\n1,2\n", path="/TOPIC?filename=a.csv&message=look"),
    "file of html": uploads("Filename: a.html", "Message: look", body=b"<html><body>hi</body></html>"),
    "file of bytes": uploads(body=bytes(range(256))),
    "file too large": posts("Filename: a.bin", body=bytes(16 << 20)),
    "file unknown": asks("GET /file/aaaaaaaaaaaa.png"),
    "attach": posts("Attach: https://a.example/b/c.jpg"),
    "attach named": posts("Attach: https://a.example", "Filename: a.jpg"),
    "attach without name": posts("Attach: https://a.example"),
    "attach without text": posts("Attach: https://a.example/c.jpg", body=""),
    "attach json": posts_json(message="a", attach="https://a.example/c.jpg", filename="d.jpg"),
    "attach bad link": posts("Attach: ftp://a.example/c.jpg"),
    "template fields": renders("{{.a.b}}: {{ .n }} {{.ok}}", {"a": {"b": "<ü>"}, "n": 1.5, "ok": True}),
    "template title": renders("{{.a}}", {"a": "x", "b": "y"}, "Title: on {{.b}}"),
    "template priority": renders("{{.a}}", {"a": "x", "p": 5}, "Priority: {{.p}}"),
    "template missing field": renders("{{.a}} {{.b}}", {"a": "x"}),
    "template index": renders('{{(index .e 0).a}} {{index .e 1 "b.c"}}', {"e": [{"a": "x"}, {"b.c": 2}]}),
    "template index too large": renders("{{index .e 1}}", {"e": ["x"]}),
    "template logic": renders("{{if .a}}yes{{end}}", {"a": "x"}),
    "template broken": renders("{{.a", {"a": "x"}),
    "template without json": posts("Template: yes", "Message: {{.a}}"),
    "template unknown": posts("Template: nothing", body="{}"),
    "template alertmanager": posts(body=_HOOK, path="/TOPIC?template=alertmanager"),
    "template grafana": posts(body=_HOOK, path="/TOPIC?template=grafana"),
    "template github": posts(body=_STAR, path="/TOPIC?template=github"),
    "up discovery": asks("GET /TOPIC?up=1"),
    "up text": posts(path="/TOPIC?up=1"),
    "up padded": posts(body=" x\n", path="/TOPIC?up=1"),
    "up bytes": posts("UnifiedPush: 1", body=PNG),
    "up web push": posts("Content-Encoding: aes128gcm", "TTL: 60", "Authorization: vapid t=a, k=b", body=PNG),
    "up largest": posts(body=b"\xff" * 4095, path="/TOPIC?up=1"),
    "up too large": posts(body=b"\xff" * 5000, path="/TOPIC?up=1"),
    "matrix": asks("GET /_matrix/push/v1/notify"),
    "poll request": posts("X-Poll-ID: aaaaaaaaaaaa"),
}
