"""Sends requests to this host's agent to connect and disconnect containers. It must be quick to import."""

from typing import Any

from ovenbird.client.client import Client, Denied
from ovenbird.model.errors import Timeout, Unavailable
from ovenbird.model.layout import Layout
from ovenbird.process.waiting import attempts

AGENT_S = 120.0
"""How long a container waits for the agent, which may be starting or being upgraded."""
REQUEST_S = 120.0
RETRY_S = 0.2
NO_AGENT = "no_agent"


def call_agent(action: str, request: dict[str, Any], *, wait_s: float = AGENT_S) -> dict[str, Any]:
    """Return the response to `connect` or `disconnect`. Both are idempotent, so they are repeated after a restart."""
    layout = Layout()
    is_member = layout.cached_cluster_file.exists() or layout.cluster_file.exists()
    for _ in attempts(wait_s if is_member else 0, RETRY_S):
        try:
            return Client([layout.containers_socket]).post(f"/v1/{action}", request, timeout_s=REQUEST_S)
        except Denied:
            raise
        except (Unavailable, Timeout) as error:
            if error.code not in ("no_server", "outcome_unknown"):
                raise
    hint = "check `systemctl status ovenbird`, and that this host has the role compute"
    if not is_member:
        hint = "run `ovenbird init` or `ovenbird join` on this host first"
    raise Unavailable(f"no agent is listening on {layout.containers_socket}", code=NO_AGENT, hint=hint)
