"""An API client for a lab whose nodes may be power-cycled.

A power cycle changes the socket paths, so they are looked up on every call and must not be cached.
"""

from collections.abc import Mapping
from typing import Any

from ovenbird.client.client import Client
from ovenbird_lab.lab.lab import Lab


class LabApi:
    """Sends requests to the running central nodes through `ovenbird.client.client.Client`."""

    def __init__(self, lab: Lab) -> None:
        self.lab = lab

    def get(self, path: str, *, query: Mapping[str, str] | None = None, timeout_s: float = 15.0) -> dict[str, Any]:
        """Send a GET request."""
        return self._client().get(path, query=query, timeout_s=timeout_s)

    def post(self, path: str, body: Any, *, timeout_s: float = 60.0) -> dict[str, Any]:
        """Send a POST request."""
        return self._client().post(path, body, timeout_s=timeout_s)

    def delete(self, path: str, *, timeout_s: float = 60.0) -> dict[str, Any]:
        """Send a DELETE request."""
        return self._client().delete(path, timeout_s=timeout_s)

    def _client(self) -> Client:
        return Client(self.lab.central_sockets())
