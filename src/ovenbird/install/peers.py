"""Makes sure that none of the other hosts of a site is in a cluster, before `init` creates one."""

import asyncio
from collections.abc import Sequence

from ovenbird.model.cluster import JOIN_PORT, Database
from ovenbird.model.errors import Problem, Refused
from ovenbird.process.system.tcp import is_listening

ANSWER_S = 5.0
PORTS = JOIN_PORT, Database.OVENBIRD.client_port
"""A central host listens on both. Any other listens on the first while it reaches no database."""


async def require_no_cluster(peers: Sequence[str]) -> None:
    """Raise Refused unless every peer answers, and shows no sign of a cluster."""
    found = await asyncio.gather(*map(_objection, peers))
    if problems := [each for each in found if each]:
        message = "a cluster may exist already, so no new one is created; nothing was changed"
        raise Refused(message, code="cluster_exists", problems=problems)


async def _objection(peer: str) -> Problem | None:
    try:
        async with asyncio.timeout(ANSWER_S):
            is_member = await anext((True for port in PORTS if await is_listening(peer, port)), False)
    except (OSError, UnicodeError) as error:  # includes TimeoutError
        hint = f"start it, allow this host its TCP ports {', '.join(map(str, PORTS))}, or omit it"
        return Problem(message=f"{peer} does not answer: {str(error) or 'timed out'}", hint=hint)
    hint = "run `ovenbird host add` on a central host of that cluster, and `ovenbird join` here"
    return Problem(message=f"{peer} is in a cluster", hint=hint) if is_member else None
