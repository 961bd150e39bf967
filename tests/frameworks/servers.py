"""Checks that `submit` is safe in a Django view under a real server, with a secure cluster."""

import asyncio
import contextlib
import http.client
import json
import os
import signal
import subprocess
import sys

from tests.cluster.cluster import wait_until
from tests.contract.programs import PYPROJECT, write_files
from titan.cli.local import quiet_ports

FILES = {
    **PYPROJECT,
    "tasks.py": """
from titan.sdk import task

@task(detach=True)
def double(number):
    return 2 * number
""",
    "web.py": """
from django.conf import settings
from django.core.asgi import get_asgi_application
from django.core.wsgi import get_wsgi_application
from django.db import connection
from django.http import JsonResponse
from django.urls import path
from tasks import double
from titan.errors import Unavailable, UnknownOutcome
from titan.sdk import TitanClient

database = {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}
settings.configure(ROOT_URLCONF="web", SECRET_KEY="k", DEBUG=True, DATABASES={"default": database})
wsgi, asgi, client = get_wsgi_application(), get_asgi_application(), TitanClient()
client.store.get("connects before the server forks")

def read(request, number):
    with connection.cursor() as cursor:
        return JsonResponse(cursor.execute("select %s", [number]).fetchone()[0], safe=False)

def submit(request, number):
    return read(request, client.future(double.submit(number).id).result())

def hurry(request, number):
    try:
        double.options(submit_timeout=1).submit(number)
    except (Unavailable, UnknownOutcome):
        return read(request, 503)
    return read(request, 202)

urlpatterns = [path(f"{view.__name__}/<int:number>", view) for view in (read, submit, hurry)]
""",
    "patched.py": "from gevent import monkey\nmonkey.patch_all()\nfrom web import wsgi\n",
}


async def check_server(words, cluster, folder):
    """`words` start the server, with `PORT` in place of its port."""
    write_files(folder / "project", FILES)
    ((port, _),) = quiet_ports(1)

    def get(path, timeout_s=90):
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, timeout_s)) as link:
            link.request("GET", path)
            answer = link.getresponse()
            body = answer.read()
        assert answer.status == 200
        return json.loads(body)

    async def is_up():
        assert server.returncode is None
        with contextlib.suppress(ConnectionError):
            return await asyncio.to_thread(get, "/read/1")

    env = {**os.environ, **cluster.env("ann"), "HOME": str(folder)}
    words = [word.replace("PORT", str(port)) for word in words]
    with (folder / "server.log").open("w+") as log:
        server = await asyncio.create_subprocess_exec(
            *words, cwd=folder / "project", env=env, stdin=subprocess.DEVNULL, stderr=log
        )
        master = cluster.members[0]
        try:
            await wait_until(is_up, bool, timeout_s=90)
            requests = (asyncio.to_thread(get, f"/submit/{number}") for number in range(12))
            assert await asyncio.gather(*requests) == list(range(0, 24, 2))
            master.send(signal.SIGSTOP)
            # Without the limit, the view would wait for 30 seconds.
            assert await asyncio.to_thread(get, "/hurry/1", 20) == 503
            master.send(signal.SIGCONT)
            assert await asyncio.to_thread(get, "/submit/21") == 42
        finally:
            master.send(signal.SIGCONT)
            with contextlib.suppress(ProcessLookupError):
                server.terminate()
            await server.wait()
            log.seek(0)
            sys.stderr.write(logged := log.read())
    assert "titan:" not in logged
    assert "Traceback" not in logged
