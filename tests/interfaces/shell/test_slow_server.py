"""A command waits for a server that is slow or still starting, until its own time limit."""

import json
import socketserver
import threading
import time
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler

import pytest
from tests.interfaces.command import ovenbird

from ovenbird.cli.diagnosis.check import CHECK_TIMEOUT_S
from ovenbird.cli.status.status import REQUEST_TIMEOUT_S
from ovenbird.model.errors import Timeout, Unavailable

HEALTHY = {"drift": 0, "cut_off": False, "reasons": [], "verdict": "healthy"}
REALISED = {"state": "done", "chassis": [], "revision": 1}
TOO_LONG = {"error": Timeout("it took too long").to_json()}
STARTING = {"error": Unavailable("the databases are not connected yet").to_json()}


@contextmanager
def server(socket, *responses, delay_s=0.0):
    """Give these responses in turn, and then repeat the last one. None closes the connection instead."""
    left = list(responses)

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            self.rfile.read(int(self.headers.get("Content-Length", 0)))
            response = left.pop(0) if len(left) > 1 else left[0]
            time.sleep(delay_s)  # the slowness that is tested
            if response is not None:
                self.wfile.write(b"HTTP/1.0 200 OK\r\n\r\n" + json.dumps(response).encode())

        do_POST = do_GET  # noqa: N815

    with socketserver.ThreadingUnixStreamServer(str(socket), Handler) as running:
        running.handle_error = lambda *_: None  # a client that has given up
        threading.Thread(target=running.serve_forever, args=(0.01,), daemon=True).start()
        try:
            yield socket
        finally:
            running.shutdown()


@pytest.mark.parametrize("first", [None, TOO_LONG, STARTING])
@pytest.mark.parametrize(("words", "response"), [((), REALISED), (("--for", "healthy"), HEALTHY)])
def test_wait_outlasts_a_failed_request(tmp_path, first, words, response):
    with server(tmp_path / "s", first, response) as socket:
        assert ovenbird("wait", *words, server=socket).status == 0


def test_wait_gives_up_at_its_timeout(tmp_path):
    with server(tmp_path / "s", STARTING) as socket:
        began_s = time.monotonic()
        assert ovenbird("wait", "--timeout", "1.5", server=socket).status == Unavailable.exit_status
        assert time.monotonic() - began_s >= 1


@pytest.mark.long
@pytest.mark.parametrize(
    ("words", "response", "usual_limit_s"),
    [
        (("wait", "--for", "healthy"), HEALTHY, REQUEST_TIMEOUT_S),
        (("status",), HEALTHY, REQUEST_TIMEOUT_S),
        (("check", "--without", "h1"), {"consequences": []}, CHECK_TIMEOUT_S),
    ],
)
def test_command_gives_a_slow_server_more_time(tmp_path, words, response, usual_limit_s):
    with server(tmp_path / "s", response, delay_s=usual_limit_s + 0.5) as socket:
        done = ovenbird(*words, "-o", "json", server=socket)
    assert (done.status, done.json) == (0, response), done.err
