"""An authority that Python finds incomplete is refused, and the error names a fix that works."""

import re
import socket
import ssl
import subprocess
from concurrent.futures import ThreadPoolExecutor

import pytest

from node.delivery.proxy import cause_of
from tests.foreign import need


def shake_hands(folder, authority_options):
    """Make an authority and a server's certificate, and verify them."""
    new = "openssl req -x509 -newkey ed25519 -nodes"
    for line in (
        f"{new} -subj /CN=office -keyout ca.key -out ca.pem {authority_options}",
        f"{new} -subj /CN=nas -keyout nas.key -out nas.pem -CA ca.pem -CAkey ca.key"
        " -addext subjectAltName=DNS:nas -addext basicConstraints=CA:FALSE",
    ):
        subprocess.run(line.split(), cwd=folder, check=True, capture_output=True)
    server = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    server.load_cert_chain(folder / "nas.pem", folder / "nas.key")
    client = ssl.create_default_context(cafile=folder / "ca.pem")
    near, far = socket.socketpair()
    with ThreadPoolExecutor() as threads:
        threads.submit(lambda: server.wrap_socket(far, server_side=True).close())
        client.wrap_socket(near, server_hostname="nas").close()


@pytest.mark.heavy
def test_the_error_names_the_option_that_the_authority_lacks(tmp_path):
    need("openssl")
    with pytest.raises(ssl.SSLCertVerificationError) as refused:
        shake_hands(tmp_path, "")
    advised = re.search(r"-addext [\w=,]+", cause_of(refused.value))
    assert advised
    shake_hands(tmp_path, advised[0])
