"""The token that authenticates monitoring systems on every host, and the rate limit per address."""

import hmac
from pathlib import Path

from starlette.requests import Request

REFUSAL_DELAY_S = 0.5
"""Delay before the response to an invalid token."""
ADDRESS_RATE, ADDRESS_BURST = 50.0, 250
"""Requests per second from one address, which many clients may share, and the burst size."""


def is_monitor_token(token: str, file: Path) -> bool:
    """Whether this is the monitoring token. The file is read each time, so changing it needs no restart."""
    try:
        wanted = file.read_bytes().strip()
    except OSError:
        return False
    return bool(wanted) and hmac.compare_digest(token.encode(), wanted)


def token_hint(file: Path) -> str:
    """Return the hint for an unauthenticated monitoring request."""
    return f"send `Authorization: Bearer TOKEN` with the token in {file} on this host; see `ovenbird docs monitoring`"


def bearer_token(request: Request) -> str:
    """Return the request's bearer token, or ""."""
    kind, _, token = request.headers.get("Authorization", "").partition(" ")
    return token.strip() if kind.lower() == "bearer" else ""


def client_address(request: Request) -> str:
    """Return the client's IP address, or ""."""
    return request.client.host if request.client is not None else ""
