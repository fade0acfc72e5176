"""Webhooks become readable messages."""

import json

import pytest

from api.apps.ntfy.posting import NtfyParams, record_of
from api.apps.ntfy.templates import apply_template, uses_template
from api.errors import Problem
from tests.api.apps.ntfy.client import ask
from tests.api.live import live
from tests.api.nodes import lone_node

DATA = '{"a":{"b":"x"},"n":null,"i":12345678,"f":1.50,"l":[1,"ü"],"t":true,"p":"high","e":"","c":"{{.p}}"}'


def made(body, **query):
    """Return the text and the attributes of the record."""
    body = body if isinstance(body, bytes) else (body if isinstance(body, str) else json.dumps(body)).encode()
    params = apply_template(NtfyParams({}, {"template": "yes"} | query), body, "")
    record = record_of("t/1", params, b"", "")
    return record.raw, record.attributes or {}


def alert(status="firing", name="DiskFull", annotations=None, **labels):
    return {"status": status, "labels": {"alertname": name, **labels}, "annotations": annotations or {}}


@pytest.mark.parametrize(
    ("template", "text"),
    [
        ("{{.a.b}} and {{ .p }}", "x and high"),
        ("{{.no}}|{{.no.x}}|{{.n}}|{{.a.b.c}}", "|".join(["<no value>"] * 4)),
        ("{{.i}} {{.f}} {{.l}} {{.a}} {{.t}}", '12345678 1.50 [1,"ü"] {"b":"x"} true'),
        ("a {{- .a.b  -}} b", "axb"),
        (r"a\n{{.p}} }}", "a\nhigh }}"),
        ("{{.c}}", "{{.p}}"),
        ("{{.e}}", "triggered"),
        ("{{.}}", DATA),
    ],
)
def test_field_paths(template, text):
    assert made(DATA, message=template)[0] == text


def test_only_message_title_and_priority_are_templates():
    assert made(DATA, title="{{.a.b}}", priority="{{.p}}", tags="{{.p}}")[1] == {
        "title": "x",
        "priority": "high",
        "tags": "{{.p}}",
    }
    assert made(DATA, title="{{.e}}", priority="{{.e}}")[1] == {}


@pytest.mark.parametrize(
    ("body", "query", "code", "said"),
    [
        (DATA, {"message": "{{if .t}}a{{end}}"}, 40043, "{{.alert.name}}"),
        (DATA, {"title": "{{.p | upper}}"}, 40043, "the title has '{{.p | upper}}'"),
        (DATA, {"message": "{{.a"}, 40043, "not a field path"),
        (DATA, {"message": "x" * 20_000}, 40043, "16384"),
        (DATA, {"message": "{{call .a}}"}, 40044, "not a field path"),
        (DATA, {"template": "github"}, 40047, "alertmanager or grafana"),
        (DATA, {"priority": "{{.a.b}}"}, 40007, "'x'"),
        ("junk", {}, 40042, "not JSON"),
        ("junk", {"template": "grafana"}, 40042, "not JSON"),
        pytest.param("[" * 500_000, {}, 40042, "JSON", id="deep"),
        pytest.param({"a": "x" * 900_000}, {"message": "{{.}}" * 3_000}, 40041, "32768", id="blown-up"),
        pytest.param({"a": "x" * 2_000_000}, {}, 41303, "at most", id="large"),
    ],
)
def test_refusals(body, query, code, said):
    with pytest.raises(Problem) as refused:
        made(body, **query)
    assert refused.value.ntfy == code
    assert said in refused.value.detail


@pytest.mark.parametrize("query", [{"template": "no"}, {"tpl": "1", "up": "1"}, {"tpl": "1", "f": "a.json"}])
def test_a_body_that_is_no_data(query):
    assert not uses_template(NtfyParams({}, query))


def test_alertmanager_lists_firing_alerts_first():
    notes = {"summary": "2 % left", "description": "Free some space."}
    alerts = [
        alert("resolved", instance="a"),
        alert(annotations=notes, instance="b", severity="page", job="fs"),
    ]
    assert made({"status": "firing", "alerts": alerts}, template="alertmanager") == (
        "Firing: DiskFull on b (page)\n2 % left\nFree some space.\njob=fs\n\nResolved: DiskFull on a",
        {"title": "Firing: DiskFull (1 firing, 1 resolved)"},
    )


@pytest.mark.heavy_after_first
@pytest.mark.parametrize("template", ["alertmanager", "grafana"])
@pytest.mark.parametrize(
    ("body", "said"),
    [
        ({"alerts": [alert(instance=str(n)) for n in range(5_000)], "truncatedAlerts": 7}, "and 4997 more"),
        ({"alerts": [alert(name="ü" * 9_000, annotations={"summary": "😀" * 99_000})] * 12}, "😀…"),
        ({"status": 5, "alerts": [{"labels": {"alertname": 7}, "annotations": []}]}, "Alert: 7"),
        ({"alerts": [None], "note": "odd"}, "odd"),
        (["odd"], "odd"),
        (b'{"alerts":[{"labels":{"alertname":"half \\ud83d"}}]}', "half \ufffd"),
        (b'{"alerts":[{"labels":{"alertname":"T\xfcr"}}]}', "T\ufffdr"),
    ],
    ids=["many", "long", "types", "null", "list", "surrogate", "latin-1"],
)
def test_an_odd_webhook_still_alerts(template, body, said):
    text, attributes = made(body, template=template)
    assert said in text
    assert len(text.encode()) < 4_096
    assert attributes["title"]


@pytest.mark.parametrize(
    ("title", "shown"), [("[RESOLVED] Load", "[RESOLVED] Load"), ("Load", "Resolved: Load")]
)
def test_grafana_keeps_its_words_and_shows_the_state(title, shown):
    body = {"status": "resolved", "title": title, "message": "It is 0.3\n", "alerts": [alert("resolved")]}
    assert made(body, template="grafana", priority="low") == (
        "It is 0.3",
        {"title": shown, "priority": "low"},
    )


async def test_the_routes_apply_templates():
    async with live() as node:
        for target, body in (("/t", DATA), ("/", json.dumps({"topic": "t", "message": DATA}))):
            answer = await ask(node, "POST", f"{target}?tpl=1", "Message: {{.a.b}}", body=body.encode())
            assert json.loads(answer.body)["message"] == "x"
        answer = await ask(node, "POST", "/t?template=no", body=b"{{.a}}")
        assert json.loads(answer.body)["message"] == "{{.a}}"


@pytest.mark.heavy
def test_a_webhook_that_is_longer_than_a_text_is_no_attachment():
    one = alert(annotations={"summary": "x" * 1_000})
    with lone_node() as node:
        answers = [
            node.ask("POST", "/t?template=alertmanager", json.dumps({"alerts": [one] * count})).json()
            for count in (3_000, 7_700)
        ]
    assert answers[0]["title"] == "Alert: DiskFull (3000 firing)"
    assert "attachment" not in answers[0]
    assert answers[1]["code"] == 41303


LISTS = {"e": [{"title": "A", "n": [5, 6]}, {"title": "B"}, None], "l": {"a.b": "x", 'q")': "y"}, "s": "hey"}


@pytest.mark.parametrize(
    ("template", "text"),
    [
        ("{{(index .e 0).title}}", "A"),
        ("a {{- ( index .e 1 ).title -}} b", "aBb"),
        ('{{index .e 0 "n" 1}} {{index (index .e 0).n 0}}', "6 5"),
        (r'{{index .l "a.b"}} {{index .l `a.b`}} {{index . "l" "q\")"}}', "x x y"),
        ('{{index .l "no"}}|{{(index .e 0).no.x}}|{{(index .e 2).a}}', "|".join(["<no value>"] * 3)),
    ],
)
def test_index_takes_an_element(template, text):
    assert made(LISTS, message=template)[0] == text


@pytest.mark.parametrize(
    ("action", "code"),
    [
        *((f"index {rest}", 40045) for rest in (".e 3", ".e -1", '.e "a"', ".l 0", ".no 0", ".s 0")),
        *((broken, 40043) for broken in ("(index .e 0", "index .e 0).title", "(index .e 0).", "index")),
        *((broken, 40043) for broken in ("(index .e 0) .title", ".e 0", r'index .l "\q"', "")),
        pytest.param("index .e " + "9" * 5_000, 40043, id="long"),
        pytest.param("(" * 8_000 + ".s" + ")" * 7_999, 40043, id="deep"),
    ],
)
def test_an_index_that_fails_is_named(action, code):
    with pytest.raises(Problem) as refused:
        made(LISTS, title="{{" + action + "}}")
    assert refused.value.ntfy == code
    assert "the title has '{{" in refused.value.detail
