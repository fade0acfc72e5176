"""An installed Dayfly is one package, `dayfly`. Other packages and folders can have any other name."""

import ast
import json
import re
import runpy
import subprocess
import sys
import venv
from pathlib import Path

import pytest

from tests.api.nodes import lone_node
from tests.docs.pages import examples
from tests.installed import Installed
from tests.processes import ROOT, free_port

PACKAGES = ("api", "cluster", "eventbus", "node", "storage", "validator")

PROGRAM = """\
import sys

import node, storage, validator
from dayfly import Client, NodeRefused, Receipt

client = Client(sys.argv[1])
receipt: Receipt = client.post("the door is open", id="alerts/door")
try:
    client.post("the door is closed", id="alerts/door")
except NodeRefused as refused:
    print(receipt.result, refused.code)
"""


@pytest.fixture
def application(tmp_path: Path) -> Path:
    """Provide the folder of a program that has six packages with the names of our folders."""
    for top in PACKAGES:
        (tmp_path / top).mkdir()
        (tmp_path / top / "__init__.py").touch()
    (tmp_path / "program.py").write_text(PROGRAM)
    return tmp_path


def files(installed: Installed) -> set[str]:
    """List the files of an installation as pip has recorded them, relative to its packages."""
    (record,) = installed.programs.parent.glob("lib/python*/site-packages/dayfly-*.dist-info/RECORD")
    return {line.partition(",")[0] for line in record.read_text().splitlines()}


@pytest.mark.heavy
def test_only_the_product_is_installed_and_all_of_it(installed: Installed) -> None:
    """The package has every file of the product, and there are no tests, scripts or other packages."""
    there = files(installed)
    ours = {file for top in PACKAGES for file in (ROOT / top).rglob("*.*") if file.suffix != ".pyc"}
    assert {f"dayfly/{file.relative_to(ROOT)}" for file in ours} <= there
    assert {str(file.relative_to(ROOT)) for file in (ROOT / "dayfly").rglob("*.py")} <= there
    assert {re.sub(r"^dayfly-.*info$", "info", name.partition("/")[0]) for name in there} == {
        "..",
        "dayfly",
        "info",
    }
    assert any(name.endswith("/LICENSE") for name in there)


def test_an_import_that_cannot_be_corrected_stops_the_build() -> None:
    """`import node.client` makes the name `node`, which does not exist in an installation."""
    hook = runpy.run_path(str(ROOT / "scripts" / "wheel" / "build_hook.py"))
    with pytest.raises(ValueError, match=r"^api/app\.py:2: write `from \.\.\. import \.\.\.` instead of"):
        hook["with_new_imports"](b"import json\nimport node.client\n", Path("api/app.py"))


@pytest.mark.heavy
def test_a_program_can_have_folders_with_the_names_of_ours(installed: Installed, application: Path) -> None:
    """The program imports its own `node` and `storage`. It gets the client from `dayfly`."""
    with lone_node() as node:
        printed = installed.run("python", "program.py", node.url, folder=application)
    assert printed == "stored id-conflict\n"


@pytest.mark.heavy
def test_a_type_checker_knows_the_public_names(installed: Installed, application: Path) -> None:
    """mypy accepts the program in strict mode. It finds a wrong argument and a wrong name."""
    (application / "wrong.py").write_text("from dayfly import Client, Clint\nClient().post(5)\n")
    mypy = [sys.executable, "-m", "mypy", "--strict", "--python-executable"]
    done = subprocess.run(
        [*mypy, installed.programs / "python", "program.py", "wrong.py"],
        cwd=application,
        capture_output=True,
        text=True,
        check=False,
    )
    assert re.findall(r"^(.*?): error: .*\[(.*)\]$", done.stdout, re.MULTILINE) == [
        ("wrong.py:1", "attr-defined"),
        ("wrong.py:2", "arg-type"),
    ], done.stdout + done.stderr


@pytest.mark.heavy
@pytest.mark.usefixtures("package_index")
def test_it_works_beside_packages_with_the_names_of_ours(application: Path) -> None:
    """Dayfly works beside the packages `cluster` and `validator` from PyPI.

    They are installed before Dayfly, and again after it. Dayfly comes from its source archive and gets its
    packages from the index, so this also tells whether the archive and the list of dependencies are complete.
    """
    venv.create(application / "environment", with_pip=True)
    installed = Installed(application / "environment")
    pip = ["python", "-m", "pip", "--disable-pip-version-check", "install", "--force-reinstall"]
    installed.run(*pip, "cluster", "validator", folder=application)
    hatchling = [sys.executable, "-m", "hatchling", "build", "--target", "sdist", "--directory"]
    installed.run(*hatchling, application, folder=ROOT)
    (archive,) = application.glob("dayfly-*.tar.gz")
    installed.run(*pip, archive, folder=application)
    installed.run(*pip, "--no-deps", "cluster", "validator", folder=application)

    demo = ["python", "-m", "dayfly", "demo", "--json", "--multicast", "off", "--http-port"]
    with subprocess.Popen(
        [*demo, str(port := free_port(count=8))],
        cwd=application,
        env=installed.environment,
        stdout=subprocess.PIPE,
        text=True,
    ) as process:
        assert process.stdout is not None
        try:
            assert any(json.loads(line)["event"] == "ready" for line in process.stdout)
            url = f"http://127.0.0.1:{port}"
            posted = installed.run(
                "dayfly", "post", "--wait", "all", "--node", url, "hello", folder=application
            )
            assert json.loads(posted)["reach"]["ok"] == 3
            assert installed.run("python", "program.py", url, folder=application) == "stored id-conflict\n"
        finally:
            process.terminate()


@pytest.mark.heavy
def test_the_page_on_embedding_works_as_a_pytest_file(installed: Installed, application: Path) -> None:
    *finite, _runs_for_ever = examples((ROOT / "docs/embedding.md").read_text())
    (application / "test_page.py").write_text("\n".join(example.code for example in finite))
    printed = installed.run("python", "-m", "pytest", "-qs", folder=application)
    assert printed.startswith("hello\n")
    assert "2 passed" in printed


def test_an_older_python_is_told_which_one_it_needs(monkeypatch: pytest.MonkeyPatch) -> None:
    """pip runs the hook before it compares `requires-python`, so an older Python must be able to read it."""
    path = ROOT / "scripts/wheel/build_hook.py"
    ast.parse(path.read_text(), feature_version=(3, 11))
    hook = runpy.run_path(str(path))["OnePackage"](str(ROOT), {}, None, None, "", "wheel")
    with monkeypatch.context() as patch:
        patch.setattr(sys, "version_info", (3, 11, 2))
        with pytest.raises(SystemExit, match=r"needs Python 3\.15 or newer, and this is 3\.11"):
            hook.initialize("standard", {"force_include": {}})
