"""A route that cannot follow a known name refuses the request, and names it."""

import pytest

from tests.api.nodes import lone_node


@pytest.fixture(scope="module")
def node():
    with lone_node() as started:
        yield started.wait_ready()


def test_a_file_is_not_put_under_one_of_two_ids(node):
    answer = node.ask("PUT", "/v1/files/one?id=other", b"x")
    assert (answer.status, "`id`" in answer.body.decode()) == (400, True)
    assert node.ask("GET", "/v1/files/one").status == 404
    assert node.ask("PUT", "/v1/files/a/b?id=a%2Fb", b"x").status == 201


@pytest.mark.parametrize(("field", "place"), [("mode", "URL"), ("mtime_ms", "URL"), ("signature", "header")])
def test_only_the_legacy_routes_take_a_form_with_an_unusable_field(node, field, place):
    part = '--b\r\nContent-Disposition: form-data; name="{}"{}\r\n\r\n600\r\n'
    form = (part.format(field, "") + part.format("file", '; filename="a"') + "--b--\r\n").encode()
    type = "multipart/form-data; boundary=b"
    answer = node.ask("POST", "/v1/files", form, content_type=type)
    assert answer.status == 400
    assert f"the field {field} of the form belongs in the {place}" in answer.json()["detail"]
    for path in ("/upload", f"/upload/{field}", "/broadcast"):
        assert node.ask("POST", path, form, content_type=type).status in (200, 201), path


def test_a_download_does_not_wait_for_other_nodes(node):
    assert node.ask("PUT", "/v1/files/here", b"x").status == 201
    answer = node.ask("GET", "/v1/files/here?wait=all")
    assert (answer.status, "add `spread`" in answer.body.decode()) == (400, True)
    assert node.ask("GET", "/v1/files/here?spread&wait=all").status == 200


def test_the_list_of_files_does_not_select_by_name(node):
    answer = node.ask("GET", "/v1/files?name=a")
    assert (answer.status, "`name`" in answer.body.decode()) == (400, True)


@pytest.mark.parametrize("parameter", ["loose=1", "search=0", "before=now", "limit=5"])
def test_a_stream_refuses_what_only_a_list_can_follow(node, parameter):
    answer = node.ask("GET", f"/v1/stream?{parameter}&keepalive=0")  # With this interval, no stream can hang.
    assert (answer.status, f"`{parameter.partition('=')[0]}`" in answer.body.decode()) == (400, True)


def test_a_stream_takes_these_names_if_they_ask_for_nothing(node):
    answer = node.ask("GET", "/v1/stream?newest=0&loose=0&search=&before=&limit=&keepalive=0")
    assert answer.json()["detail"].startswith("keepalive=")


def test_the_signature_of_a_file_is_not_taken_from_the_url(node):
    answer = node.ask("PUT", "/v1/files/signed?signature=00", b"x")
    assert (answer.status, "Dayfly-Signature" in answer.body.decode()) == (400, True)
