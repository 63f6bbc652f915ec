"""Names the clients that need new files or a restart, after the commands that cause this."""

from collections.abc import Iterable, Mapping
from contextlib import suppress
from typing import Any

from ovenbird.cli.shell.output import say
from ovenbird.client.client import Client
from ovenbird.model.errors import OvenbirdError


def say_needs(clients: Iterable[Mapping[str, Any]]) -> None:
    """Print what each client needs."""
    for need in (need for client in clients for need in client["needs"]):
        say(f"warning: {need['message']}: {need['hint']}")


def say_client_needs(api: Client) -> None:
    """Ask the cluster what its clients need. If it cannot answer now, `ovenbird status` shows the same later."""
    with suppress(OvenbirdError):
        say_needs(api.get("/v1/clients")["clients"])
