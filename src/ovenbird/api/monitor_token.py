"""The token by which monitors are known on every host, and how much one address may ask there."""

from __future__ import annotations

import hmac
from pathlib import Path

from starlette.requests import Request

REFUSAL_DELAY_S = 0.5
"""How long somebody waits for being told that a token is wrong."""
ADDRESS_RATE, ADDRESS_BURST = 50.0, 250
"""Calls a second from one address, behind which there may be many, and how many at once after a pause."""


def is_monitor_token(shown: str, file: Path) -> bool:
    """Whether that is the monitors' token; it is read anew each time, so that changing it needs no restart."""
    try:
        wanted = file.read_bytes().strip()
    except OSError:
        return False
    return bool(wanted) and hmac.compare_digest(shown.encode(), wanted)


def token_hint(file: Path) -> str:
    """Return what to do for a monitor that is not known."""
    return f"send `Authorization: Bearer TOKEN` with what {file} on this host holds; see `ovenbird docs watch`"


def bearer_token(request: Request) -> str:
    """Return the token that a request shows."""
    kind, _, shown = request.headers.get("Authorization", "").partition(" ")
    return shown.strip() if kind.lower() == "bearer" else ""


def client_address(request: Request) -> str:
    """Return from where a request comes."""
    return request.client.host if request.client is not None else ""
