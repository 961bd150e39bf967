"""`submit` is safe in the request handlers of Gunicorn and Uvicorn. `tests/integrations` has uWSGI."""

import sys

import pytest

from tests.frameworks.servers import check_server

GUNICORN = "gunicorn --bind 127.0.0.1:PORT"
SERVERS = {
    "sync": f"{GUNICORN} --preload web:wsgi",
    "threads": f"{GUNICORN} --threads 4 web:wsgi",
    "gevent": f"{GUNICORN} -k gevent web:wsgi",
    "gevent-before-fork": f"{GUNICORN} -k gevent --preload patched:wsgi",
    "uvicorn": "uvicorn --port PORT web:asgi",
}


@pytest.mark.cluster
@pytest.mark.parametrize("server", SERVERS)
async def test_a_view_submits_and_gives_up_in_an_outage(server, secure, tmp_path):
    await check_server([sys.executable, "-m", *SERVERS[server].split()], secure, tmp_path)
