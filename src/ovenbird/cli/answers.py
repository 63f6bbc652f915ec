"""Answers of servers as people may read them: what hosts, OVN's rows or others have written never steers a terminal."""

from __future__ import annotations

from typing import Any

from ovenbird.cli.output import for_people
from ovenbird.client.client import Client, Server


class ShownClient(Client):
    """A client whose answers are for printing; what is printed as JSON or YAML stays as it came."""

    def ask_one(self, server: Server, method: str, path: str, body: Any, *, timeout_s: float) -> dict[str, Any]:
        """Ask one server."""
        answer: dict[str, Any] = for_people(super().ask_one(server, method, path, body, timeout_s=timeout_s))
        return answer
