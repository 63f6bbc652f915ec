"""Read-only loopback proxy for the web UI.

The browser needs neither the login token nor the cluster's CA: the proxy holds both. The URL contains a random secret,
which keeps out other users of this machine. Checks of the Host, Origin and Sec-Fetch headers keep out other websites,
including those that use DNS rebinding.
"""

import http.client
import json
import secrets
from collections.abc import Callable, Sequence
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any, Protocol
from urllib.parse import parse_qs, urlsplit

from ovenbird.client.client import Server, connection_to
from ovenbird.client.remote import CUT_OFF_HEADER
from ovenbird.model.errors import OvenbirdError, Unavailable

ADDRESS = "127.0.0.1"
RESPONSE_TIMEOUT_S = 15.0
"""The event stream sends a keepalive every 5 s."""
_DATA_PATHS = "page", "page/search", "page/events", "page/thing", "traffic", "events/stream"
FORWARDED_PATHS = {"": "/page", **{f"v1/{path}": f"/v1/{path}" for path in _DATA_PATHS}}
"""The paths that are forwarded, and their API paths."""
DRILLS, DRILL = "drills", "drill"
"""The paths that the proxy serves itself: the list of drill reports, and one report."""
_REPORT_CSP = "default-src 'none'; style-src 'unsafe-inline'; img-src data:; sandbox"
"""Anyone may have written a report file, so it must not run scripts or make requests."""
_ALLOWED_HOSTS = (ADDRESS, "localhost")
_FORWARDED_HEADERS = (
    "Content-Type",
    "Content-Security-Policy",
    "Cache-Control",
    "Referrer-Policy",
    "X-Content-Type-Options",
)
_CHUNK = 65536
_WAITING_PAGE = b"""<!doctype html><meta http-equiv="refresh" content="3"><title>? Ovenbird</title>
<p>No central host is available. This page reloads until one is; <code>ovenbird status</code> says why."""


UpstreamResponse = tuple[http.client.HTTPConnection, http.client.HTTPResponse]


class Reports(Protocol):
    """Drill reports, which are stored on the machine that ran the drills, not in the cluster."""

    def listed(self) -> list[dict[str, Any]]:
        """Return the latest reports in the form that the web UI shows."""

    def page(self, name: str) -> bytes | None:
        """Return the HTML of a report, or None if it does not exist."""


class UiProxy(ThreadingHTTPServer):
    """The proxy server. It runs until it is shut down."""

    daemon_threads = True

    def __init__(self, find_servers: Callable[[], Sequence[Server]], port: int, reports: Reports) -> None:
        """Listen on `port`, or on any free port if it is 0. Raises OSError."""
        self._find_servers = find_servers
        self.servers = tuple(find_servers())
        self.reports = reports
        self.secret = secrets.token_urlsafe(16)
        super().__init__((ADDRESS, port), _ProxyHandler)

    @property
    def url(self) -> str:
        """The URL to open in the browser."""
        return f"http://{ADDRESS}:{self.server_port}/{self.secret}/"

    def forward(self, path: str, headers: dict[str, str]) -> UpstreamResponse:
        """Send a request to the first central host that can serve it, and prefer that host from then on.

        The response of a partitioned host is used only if no other host responds. Raises Unavailable.
        """
        try:
            found = self._forward_once(path, headers)
        except Unavailable:
            if not self._learn_servers():
                raise
            return self._forward_once(path, headers)
        if found[1].getheader(CUT_OFF_HEADER):
            self._learn_servers()
        return found

    def _learn_servers(self) -> bool:
        """Return whether the servers have changed, as the sockets of a lab do when its hosts restart."""
        known = set(self.servers)
        with suppress(OvenbirdError):
            self.servers = tuple(self._find_servers())
        return set(self.servers) != known

    def _forward_once(self, path: str, headers: dict[str, str]) -> UpstreamResponse:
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
        raise Unavailable("no central host is available", code="no_server", evidence="; ".join(failures))


class _ProxyHandler(BaseHTTPRequestHandler):
    server: UiProxy
    protocol_version = "HTTP/1.0"
    timeout = 30
    server_version, sys_version = "ovenbird", ""
    error_content_type = "text/plain; charset=utf-8"
    error_message_format = "%(explain)s\n"

    def do_GET(self) -> None:
        """Serve or forward a request, if it is allowed."""
        if (refusal := self._refusal()) is not None:
            self.send_error(*refusal)
            return
        url = urlsplit(self.path)
        name = url.path.removeprefix("/").partition("/")[2]
        if name in FORWARDED_PATHS:
            self._forward(f"{FORWARDED_PATHS[name]}?{url.query}" if url.query else FORWARDED_PATHS[name])
        elif name == DRILLS:
            self._send(json.dumps(self.server.reports.listed()).encode(), "application/json")
        elif page := self.server.reports.page(parse_qs(url.query).get("run", [""])[0]):
            self._send(page, "text/html; charset=utf-8")
        else:
            self.send_error(404, "Not Found", "no such report; `ovenbird ui --reports` sets the report directory")

    def _send(self, body: bytes, kind: str, *, status: int = 200) -> None:
        self.send_response(status)
        policy = _REPORT_CSP if status == 200 else "default-src 'none'"  # a sandbox would keep it from reloading
        for name, value in zip(_FORWARDED_HEADERS, (kind, policy, "no-store", "no-referrer", "nosniff"), strict=True):
            self.send_header(name, value)
        with suppress(OSError):  # the browser has disconnected
            self.end_headers()
            self.wfile.write(body)

    def _forward(self, path: str) -> None:
        last = self.headers.get("Last-Event-ID")
        try:
            connection, response = self.server.forward(path, {"Last-Event-ID": last} if last else {})
        except Unavailable as error:
            if path.partition("?")[0] == FORWARDED_PATHS[""]:
                self._send(_WAITING_PAGE, "text/html; charset=utf-8", status=502)
            else:
                self.send_error(502, "Bad Gateway", error.message)
            return
        try:
            self._relay(response)
        except OSError, http.client.HTTPException:
            self.close_connection = True  # the browser or the server has disconnected
        finally:
            connection.close()

    def _refusal(self) -> tuple[int, str, str] | None:
        """Return the status, reason and explanation for refusing the request, or None if it is allowed."""
        host, origin = self.headers.get("Host", ""), self.headers.get("Origin")
        if host.rpartition(":")[0] not in _ALLOWED_HOSTS:
            # DNS rebinding can point another name at this address, but the browser still sends that name as Host.
            return 403, "Forbidden", f"unexpected host {host}; use {self.server.url.rsplit('/', 2)[0]}"
        is_visit = self.headers.get("Sec-Fetch-Mode", "navigate") == "navigate"
        is_ours = self.headers.get("Sec-Fetch-Site", "same-origin") in ("same-origin", "none")
        if origin not in (None, f"http://{host}") or not (is_ours or is_visit):
            return 403, "Forbidden", "cross-origin requests are not allowed"
        first, _, rest = urlsplit(self.path).path.removeprefix("/").partition("/")
        if not secrets.compare_digest(first.encode(), self.server.secret.encode()) or rest not in (
            *FORWARDED_PATHS,
            DRILLS,
            DRILL,
        ):
            return 404, "Not Found", "open the complete URL that `ovenbird ui` printed"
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
        """Log nothing: the URL contains a secret."""


def _message(payload: bytes) -> str:
    try:
        return str(json.loads(payload)["error"]["message"])
    except ValueError, KeyError, TypeError:
        return "service unavailable"
