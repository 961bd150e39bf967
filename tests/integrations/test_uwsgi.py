"""`submit` is safe in the request handlers of uWSGI, which forks without Python's hooks."""

import sys

from tests.frameworks.servers import check_server


async def test_a_view_submits_under_uwsgi(secure, tmp_path):
    words = ["uwsgi_python3", "--http-socket", "127.0.0.1:PORT", "-w", "web:wsgi"]
    words += ["--master", "--processes", "2", "--threads", "2", "--die-on-term", "--need-app"]
    await check_server([*words, "--virtualenv", sys.prefix], secure, tmp_path)
