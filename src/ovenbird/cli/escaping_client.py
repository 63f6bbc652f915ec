"""Answers of servers as people may read them: what hosts, OVN's rows or others have written never steers a terminal."""

from __future__ import annotations

from typing import Any

from ovenbird.cli.output import escape_response
from ovenbird.client.client import Client, Server


class EscapingClient(Client):
    """A client whose answers are for printing; what is printed as JSON or YAML stays as it came."""

    def request_one(self, server: Server, method: str, path: str, body: Any, *, timeout_s: float) -> dict[str, Any]:
        """Ask one server."""
        answer: dict[str, Any] = escape_response(super().request_one(server, method, path, body, timeout_s=timeout_s))
        return answer
