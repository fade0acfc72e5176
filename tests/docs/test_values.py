"""The examples of `docs/values.md` work from the top."""

import pytest

from dayfly import Client
from tests.docs.pages import following, open_cluster
from tests.processes import wait_until

pytestmark = pytest.mark.heavy


def test_the_page(tmp_path):
    with open_cluster(tmp_path, "nas") as (nas,), following("docs/values.md", nas) as page:
        client = Client(nas.url)

        def told():
            return [record.raw for record in client.list(prefix="alerts/")]

        def plans():
            return [row.plan.raw for row in client.series(prefix="home/", waiting=True)]

        assert "\n22{" in page.run("dayfly get home/temp")

        with nas.in_background(page.take("--name")) as watch:
            client.set("home/temp", "23")
            watch.wait_for("it is now 23 degrees")
        client.set("home/temp", "none")
        with nas.in_background(page.take("newest=1")) as loop:
            loop.wait_for("it is now none")
            client.retract_series("home/temp")
            loop.wait_for("it is now unknown")

        script = page.take("df --output")
        nas.add_program("df", 'echo "Use%"; echo " $USED%"')
        (nas.home / "disk.sh").write_text(script.replace("12m", "10s"))
        nas.type("USED=91 sh disk.sh first")

        assert "call the plumber" in page.run("dayfly post --in")
        assert plans() == ["put out the bins"]
        assert page.run("import Client").startswith("12.5 1\ngarden/beans ")
        with following("docs/reference/values.md", nas) as reference:
            assert '"raw":"21.5"' in reference.run("?history=1")
            reference.run("at=friday")
        assert plans() == ["put out the bins", "put out the bins"]

        wait_until(told, "the threshold rings")
        (nas.home / "disk.sh").write_text(script)
        nas.type("USED=100 sh disk.sh")
        assert client.newest("nas/disk").raw == "100%"
        assert len(told()) == 1
        nas.type("USED=90 sh disk.sh")
        assert told()[1:] == ["alerts/disk reports again"]
