"""Every route that takes forms reads a boundary whole, even if it needs quotes and has none."""

import pytest

from api.apps.files.bodies import Form, boundary_of, in_pieces

TEXT = b"Report\r\n------------\r\nall well"


@pytest.mark.parametrize(
    ("parameters", "boundary"),
    [
        ("boundary====1798972221567===", "===1798972221567==="),
        ("charset=utf-8;Boundary=a/b=; x=y", "a/b="),
        ('boundary="a b;="', "a b;="),
        ("boundary=a, multipart/form-data", "a"),
        ("xboundary=a", ""),
        # `curl -F` appends its own boundary to a Content-Type that was copied from a browser.
        ("boundary=copied; boundary=--=own", "--=own"),
        ('boundary=copied; boundary="own"', "own"),
    ],
)
def test_a_boundary_ends_with_its_parameter(parameters, boundary):
    assert boundary_of(f"multipart/form-data; {parameters}") == boundary


@pytest.mark.parametrize(
    ("declared", "used"),
    [
        ("----,1", b"----,1"),
        ("---- Part, 1", b"---- Part, 1"),
        ("a,charset=utf-8", b"a"),
        ("a, multipart/form-data", b"a"),
        ("----:(1)?", b"----:(1)?"),
        ("(1)", b"(1)"),
        ("a:charset=utf-8", b"a"),
        ("a\\r\\n", b"a"),
    ],
)
@pytest.mark.parametrize("padding", [b"", b" \t"])
async def test_the_body_shows_whether_punctuation_belongs_to_the_boundary(declared, used, padding):
    part = b"--%s%s\r\nContent-Disposition: form-data; name=a\r\n\r\n%s\r\n" % (used, padding, TEXT)
    content_type = f"multipart/form-data; boundary={declared}"
    form = Form(in_pieces(2 * part + b"--%s--" % used), content_type, parts_max=2)
    texts = []
    while await form.next_part():
        texts.append(await form.read())
    assert texts == [TEXT, TEXT]


@pytest.fixture
def node(shared_node):
    return shared_node()


def post_form(node, path, disposition):
    body = b"------=_Part_1\r\nContent-Disposition: form-data; %s\r\n\r\n%s\r\n------=_Part_1--\r\n"
    content_type = "multipart/form-data; boundary=----=_Part_1"
    return node.ask("POST", path, body % (disposition, TEXT), content_type=content_type)


@pytest.mark.parametrize("path", ["/v1/files", "/upload", "/broadcast"])
def test_a_line_of_dashes_does_not_end_a_file(node, path):
    name = f"dashes{path.replace('/', '-')}.txt"
    assert post_form(node, path, b'name="file"; filename="%s"' % name.encode()).status in (200, 201)
    (file,) = node.get(f"/v1/files?search={name}")["files"]
    assert node.ask("GET", f"/v1/files/{file['id']}").body == TEXT


def test_a_line_of_dashes_does_not_end_a_message(node):
    assert post_form(node, "/dashes", b'name="message"').json()["message"] == TEXT.decode()


def test_text_after_the_first_boundary_is_ignored_unless_the_header_has_it_too(node):
    body = b'--abc a remark\r\nContent-Disposition: form-data; name="message"\r\n\r\nhi\r\n--abc--'
    answer = node.ask("POST", "/remark", body, content_type="multipart/form-data; boundary=abc")
    assert answer.json()["message"] == "hi"
