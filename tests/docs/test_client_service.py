"""The examples of docs/services.md, under a real uvicorn and a real gunicorn."""

import json
import re
import signal
import sys
from contextlib import chdir, closing
from http.client import HTTPConnection

import pytest

from tests.dayfly.commands import COMMAND
from tests.docs.pages import closed_cluster
from tests.processes import ROOT, free_port, wait_until
from tests.programs import running

pytestmark = pytest.mark.heavy

FASTAPI, FASTAPI_TEST, DJANGO, GUNICORN = re.findall(
    r"```py\n(.*?)```", (ROOT / "docs/services.md").read_text(), re.DOTALL
)

# The rest of a Django project. It shares its table with the FastAPI service.
MODELS = """
from django.db import models

class Setting(models.Model):
    name = models.TextField(primary_key=True)
    value = models.TextField()

    class Meta:
        db_table = "settings"
"""
PROJECT = """
from django.conf import settings
from django.core.wsgi import get_wsgi_application
from django.http import JsonResponse
from django.urls import path

database = {"ENGINE": "django.db.backends.sqlite3", "NAME": "../shop.db"}
settings.configure(ROOT_URLCONF=__name__, INSTALLED_APPS=["shop"], DATABASES={"default": database})
application = get_wsgi_application()
from shop import cached

def view(request, name):
    if request.method == "PUT":
        cached.write(name, request.GET["value"])
    return JsonResponse({"value": cached.read(name)})

urlpatterns = [path("settings/<name>", view)]
"""


def ask(port, method, query=""):
    with closing(HTTPConnection("127.0.0.1", port, timeout=60)) as connection:
        connection.request(method, f"/settings/sale{query}")
        response = connection.getresponse()
        return response.status, json.loads(response.read())


def test_the_fastapi_service_passes_its_own_test(tmp_path):
    (tmp_path / "shop.py").write_text(FASTAPI)
    (tmp_path / "test_shop.py").write_text(FASTAPI_TEST)
    with chdir(tmp_path), running(sys.executable, "-m", "pytest", PYTHONPATH=str(ROOT)) as tests:
        tests.wait_for("1 passed")


def test_both_services_outlive_a_late_start_a_replaced_token_and_a_restart(tmp_path):
    (tmp_path / "site/shop").mkdir(parents=True)
    for name, code in {
        "shop.py": FASTAPI,
        "site/shop/cached.py": DJANGO,
        "site/shop/models.py": MODELS,
        "site/project.py": PROJECT,
        "site/gunicorn.conf.py": GUNICORN,
    }.items():
        # On a busy machine, a node may need longer to answer.
        (tmp_path / name).write_text(code.replace("timeout_s=5", "timeout_s=60"))
    ports = (free_port(), free_port())

    def wait_for_value(value):
        wait_until(
            lambda: all(ask(port, "GET")[1] == {"value": value} for port in ports), f"both have {value}"
        )

    def change_through_each():
        for port in ports:
            assert ask(port, "PUT", f"?value={port}")[0] == 200
            wait_for_value(str(port))

    def wait_for_log(text, count=1):
        wait_until(
            lambda: all(each.log.read_text().count(text) >= count for each in (uvicorn, gunicorn)), text
        )

    with closed_cluster(tmp_path, "nas") as (nas,):
        add_token = "umask 077; dayfly token add %s --post app/ --read app/ > new; mv new token.txt"
        nas.type(add_token % "first")
        nas.kill()
        environment = nas.environment | {
            "NODES": nas.url,
            "TOKEN": f"file:{nas.home}/token.txt",
            "PYTHONPATH": str(ROOT),
        }
        asgi = f"-m uvicorn shop:app --no-access-log --port {ports[0]}".split()
        wsgi = f"-m gunicorn project --preload --bind 127.0.0.1:{ports[1]}".split()
        with (
            chdir(tmp_path),
            running(sys.executable, *asgi, port=ports[0], **environment) as uvicorn,
            chdir("site"),
            running(sys.executable, *wsgi, port=ports[1], **environment) as gunicorn,
            chdir(ROOT),
        ):
            wait_for_log("has failed")
            nas.start()
            wait_for_log("is back")
            change_through_each()

            nas.type("dayfly token revoke first")
            wait_for_log("cannot follow changes")
            nas.type(add_token % "second")
            change_through_each()

            nas.kill()
            assert ask(ports[0], "PUT", "?value=unannounced")[0] == 503
            wait_for_value("unannounced")
            with running(*COMMAND, "up", "--multicast", "off", port=nas.port, **nas.environment) as node:
                wait_for_log("is back", 2)
                change_through_each()

                node.process.send_signal(signal.SIGSTOP)
                for server in (uvicorn, gunicorn):
                    server.process.send_signal(signal.SIGTERM)
                    server.process.wait(25)  # A wait for the frozen node would take 35 s.
            assert "Application shutdown complete" in uvicorn.log.read_text()
