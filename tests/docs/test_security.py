"""The examples of docs/security.md work from the top, in their order."""

import json
import shlex
import sys

import pytest

from tests.docs.pages import Machine, closed_cluster, following
from tests.doctor import PATIENT_DOCTOR
from tests.foreign import need

pytestmark = pytest.mark.heavy


def test_a_token_is_made_used_and_revoked(tmp_path):
    need("openssl")
    with closed_cluster(tmp_path, "desk") as (desk,):
        desk.add_program("scp", 'cp "$HOME/${1#*:}" "$2"')
        desk.environment["DAYFLY_MULTICAST"] = "off"
        places = {
            "login desk.local": f"login localhost:{desk.port}",
            "desk.local": "localhost",
            "\ndayfly doctor": "\n" + shlex.join([sys.executable, *PATIENT_DOCTOR]),
        }
        with following("docs/security.md", desk, places) as page:
            stored, refused = page.run("token add backup").splitlines()
            assert json.loads(stored)["message"] == "done"
            assert json.loads(refused)["http"] == 403
            assert json.loads(page.run("--cacert"))["message"] == "done"

            laptop = Machine(tmp_path / "laptop")
            token = desk.type('echo "$token"').strip()
            login, pin = page.take("dayfly login").strip(), page.run("openssl x509").partition("=")[2].strip()
            assert pin in laptop.type(f"echo {token} | {login} --fingerprint {pin} 2>&1")
            laptop.type("dayfly post --prefix backups/ hello")

            assert "backup" in page.run("token revoke")
            laptop.type("dayfly post --prefix backups/ hello", code=1)
            assert "need a token to read and to post" in page.run(" doctor")
