"""Give the tests the same environment for every user.

Proxies, colours, certificates and settings of Dayfly come from variables and from files in the home folder.
No list of those would be complete, so the tests keep only what they name here, and get an empty home.
"""

import atexit
import json
import os
import re
import shutil
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

KEPT = re.compile(
    # Where programs, libraries and temporary files are.
    r"PATH|TMPDIR|XDG_CACHE_HOME|(LD|DYLD)_LIBRARY_PATH|PYTHON(PATH|PYCACHEPREFIX|DONTWRITEBYTECODE)"
    # Under sudo, git trusts the checkout of this user.
    r"|SUDO_UID"
    # The options of the tests and of their tools.
    r"|CI|\w*SEED\w*|DAYFLY_TEST_\w+|DAYFLY_RECORD|INJECTED_DELAYS|(TESTS|PYTEST|COVERAGE)_\w+"
)

FOR_DOWNLOADS = re.compile(r"\w+_proxy|(PIP|UV)_\w+|SSL_CERT_\w+|\w+_CA_BUNDLE", re.IGNORECASE)

_ORIGINAL = "TESTS_ORIGINAL_ENVIRONMENT"


def isolate() -> None:
    """Replace the environment of this process. Call it before a test module copies `os.environ`."""
    home = Path(tempfile.mkdtemp(prefix="dayfly-home-"))
    atexit.register(shutil.rmtree, home, ignore_errors=True)
    (home / ".curlrc").touch()  # If curl finds none, it looks in the home that /etc/passwd names.
    # The processes of xdist inherit the changed environment, so only the first process sees the user's.
    defaults = {_ORIGINAL: json.dumps(dict(os.environ)), "XDG_CACHE_HOME": os.path.expanduser("~/.cache")}
    kept = {name: value for name, value in os.environ.items() if value and KEPT.fullmatch(name)}
    os.environ.clear()
    os.environ.update(defaults | kept, HOME=str(home), CURL_HOME=str(home), PIP_CONFIG_FILE=os.devnull)
    os.environ.update(LANG="C.UTF-8", TERM="xterm")
    time.tzset()


@pytest.fixture(scope="module")
def package_index() -> Iterator[None]:
    """Restore what the user needs to reach the package index: proxies, certificates and pip's settings."""
    original = json.loads(os.environ[_ORIGINAL])
    restored = {name: value for name, value in original.items() if FOR_DOWNLOADS.fullmatch(name)}
    restored["no_proxy"] = f"127.0.0.1,localhost,{original.get('no_proxy') or original.get('NO_PROXY', '')}"
    home = Path(original.get("HOME", "/"))
    with pytest.MonkeyPatch.context() as patch:
        patch.delenv("PIP_CONFIG_FILE")
        for file in (home / ".pip/pip.conf", home / ".config/pip/pip.conf"):
            if os.path.exists(file):
                patch.setenv("PIP_CONFIG_FILE", str(file))
        for name, value in restored.items():
            patch.setenv(name, value)
        yield
