"""Escapes control characters in API responses, so that text from hosts, OVN or users cannot control a terminal."""

from __future__ import annotations

from typing import Any

from ovenbird.cli.shell.output import escape_response
from ovenbird.client.client import Client, Server


class EscapingClient(Client):
    """A client whose responses are safe to print. With JSON or YAML output, they are left unchanged."""

    def request_one(self, server: Server, method: str, path: str, body: Any, *, timeout_s: float) -> dict[str, Any]:
        """Send a request to one server and escape the response."""
        answer: dict[str, Any] = escape_response(super().request_one(server, method, path, body, timeout_s=timeout_s))
        return answer
