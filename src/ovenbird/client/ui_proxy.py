"""The way of a browser on this machine to the page of a cluster: a loopback port that passes a few questions on.

The browser needs neither the token nor the cluster's authority: both stay with the command. Only who knows the address
gets an answer, so other users of the machine do not; and no page of strangers does, whatever it calls this machine.
Nothing can be changed through it.
"""

from __future__ import annotations

import http.client
import json
import secrets
from collections.abc import Sequence
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any, Protocol
from urllib.parse import parse_qs, urlsplit

from ovenbird.client.client import Server, connection_to
from ovenbird.client.remote import CUT_OFF_HEADER
from ovenbird.model.errors import OvenbirdError, Unavailable

ADDRESS = "127.0.0.1"
RESPONSE_TIMEOUT_S = 15.0
"""A stream says every 5 s that it is still there."""
FORWARDED_PATHS = {"": "/page", "v1/page": "/v1/page", "v1/events/stream": "/v1/events/stream"}
"""What may be asked, and where it is at the API."""
DRILLS, DRILL = "drills", "drill"
"""What is answered here: the list of reports, and one of them."""
_REPORT_CSP = "default-src 'none'; style-src 'unsafe-inline'; img-src data:; sandbox"
"""A report is a file, which anybody may have written: it runs nothing, and asks nobody."""
_ALLOWED_HOSTS = (ADDRESS, "localhost")
_FORWARDED_HEADERS = (
    "Content-Type",
    "Content-Security-Policy",
    "Cache-Control",
    "Referrer-Policy",
    "X-Content-Type-Options",
)
_CHUNK = 65536


UpstreamResponse = tuple[http.client.HTTPConnection, http.client.HTTPResponse]


class Reports(Protocol):
    """Reports of drills, which lie where the drills were typed, and not in the cluster."""

    def listed(self) -> list[dict[str, Any]]:
        """Return the latest, as the page shows them."""

    def page(self, name: str) -> bytes | None:
        """Return the page of one, if there is such a one."""


class UiProxy(ThreadingHTTPServer):
    """Serves until it is shut down."""

    daemon_threads = True

    def __init__(self, servers: Sequence[Server], port: int, reports: Reports) -> None:
        """Port 0 is any that is free. Raises OSError."""
        self.servers = tuple(servers)
        self.reports = reports
        self.secret = secrets.token_urlsafe(16)
        super().__init__((ADDRESS, port), _ProxyHandler)

    @property
    def url(self) -> str:
        """The address for the browser."""
        return f"http://{ADDRESS}:{self.server_port}/{self.secret}/"

    def forward(self, path: str, headers: dict[str, str]) -> UpstreamResponse:
        """Ask the first central host that knows how it is, and that one first from then on. Raises Unavailable.

        One that is cut off from the others answers only if no other can.
        """
        failures: list[str] = []
        cut_off: UpstreamResponse | None = None
        for server in self.servers:
            connection, own = connection_to(server, RESPONSE_TIMEOUT_S)
            try:
                connection.request("GET", path, headers={**headers, **own})
                response = connection.getresponse()
                if response.status == 503:
                    failures.append(f"{server}: {_message(response.read())}")
                elif response.getheader(CUT_OFF_HEADER) and cut_off is None:
                    cut_off = connection, response
                    continue
                elif not response.getheader(CUT_OFF_HEADER):
                    self.servers = (server, *(other for other in self.servers if other != server))
                    if cut_off is not None:
                        cut_off[0].close()
                    return connection, response
            except (OSError, http.client.HTTPException, OvenbirdError) as error:
                failures.append(f"{server}: {getattr(error, 'strerror', None) or error}")
            connection.close()
        if cut_off is not None:
            return cut_off
        raise Unavailable("no central host could answer", code="no_server", evidence="; ".join(failures))


class _ProxyHandler(BaseHTTPRequestHandler):
    server: UiProxy
    protocol_version = "HTTP/1.0"
    timeout = 30
    server_version, sys_version = "ovenbird", ""
    error_content_type = "text/plain; charset=utf-8"
    error_message_format = "%(explain)s\n"

    def do_GET(self) -> None:
        """Answer a question, or pass it on, if it is one that may be asked."""
        if (refusal := self._refusal()) is not None:
            self.send_error(*refusal)
            return
        asked = urlsplit(self.path)
        name = asked.path.removeprefix("/").partition("/")[2]
        if name in FORWARDED_PATHS:
            self._forward(f"{FORWARDED_PATHS[name]}?{asked.query}" if asked.query else FORWARDED_PATHS[name])
        elif name == DRILLS:
            self._send(json.dumps(self.server.reports.listed()).encode(), "application/json")
        elif page := self.server.reports.page(parse_qs(asked.query).get("run", [""])[0]):
            self._send(page, "text/html; charset=utf-8")
        else:
            self.send_error(404, "Not Found", "there is no such report; `ovenbird page --reports` names their folder")

    def _send(self, body: bytes, kind: str) -> None:
        self.send_response(200)
        for name, value in zip(
            _FORWARDED_HEADERS, (kind, _REPORT_CSP, "no-store", "no-referrer", "nosniff"), strict=True
        ):
            self.send_header(name, value)
        with suppress(OSError):  # the browser has gone
            self.end_headers()
            self.wfile.write(body)

    def _forward(self, path: str) -> None:
        last = self.headers.get("Last-Event-ID")
        try:
            connection, response = self.server.forward(path, {"Last-Event-ID": last} if last else {})
        except Unavailable as error:
            self.send_error(502, "No answer", f"{error.message}: {error.evidence}")
            return
        try:
            self._relay(response)
        except (OSError, http.client.HTTPException):
            self.close_connection = True  # one of both has gone
        finally:
            connection.close()

    def _refusal(self) -> tuple[int, str, str] | None:
        """Return why a question is not passed on: status, reason, and what to do."""
        host, origin = self.headers.get("Host", ""), self.headers.get("Origin")
        if host.rpartition(":")[0] not in _ALLOWED_HOSTS:
            # A stranger's name can be made to lead here; a browser still says whom it means.
            return 403, "Forbidden", f"this is {self.server.url.rsplit('/', 2)[0]}, not {host}"
        is_visit = self.headers.get("Sec-Fetch-Mode", "navigate") == "navigate"
        is_ours = self.headers.get("Sec-Fetch-Site", "same-origin") in ("same-origin", "none")
        if origin not in (None, f"http://{host}") or not (is_ours or is_visit):
            return 403, "Forbidden", "only the page itself may ask this"
        first, _, rest = urlsplit(self.path).path.removeprefix("/").partition("/")
        if not secrets.compare_digest(first.encode(), self.server.secret.encode()) or rest not in (
            *FORWARDED_PATHS,
            DRILLS,
            DRILL,
        ):
            return 404, "Not Found", "open the whole address that `ovenbird page` has printed"
        return None

    def _relay(self, response: http.client.HTTPResponse) -> None:
        self.send_response(response.status)
        for name in _FORWARDED_HEADERS:
            if (value := response.getheader(name)) is not None:
                self.send_header(name, value)
        self.end_headers()
        while chunk := response.read1(_CHUNK):
            self.wfile.write(chunk)

    def log_message(self, format: str, *args: object) -> None:
        """Say nothing: the address is a secret."""


def _message(payload: bytes) -> str:
    try:
        return str(json.loads(payload)["error"]["message"])
    except (ValueError, KeyError, TypeError):
        return "it cannot answer"
