"""Diagnoses why an agent is not reporting: its host is unreachable, or its certificate is rejected."""

import asyncio
import ssl
from collections.abc import Sequence
from dataclasses import replace

from ovenbird.model.cluster import JOIN_PORT, Cluster, Database, Host
from ovenbird.ovsdb.remotes import describe
from ovenbird.pki.membership import UNKNOWN_ISSUER
from ovenbird.plan.status.observation import Contact, Reach
from ovenbird.process.system.addresses import ping
from ovenbird.process.system.keys import tls_of

CONNECT_S = 1.0
MAX_HOSTS = 32
"""Maximum number of hosts probed per status request. If more are down, certificates are not the cause."""


async def contact_hosts(cluster: Cluster, hosts: Sequence[Host]) -> dict[str, Contact]:
    """Connect to the agent port of each host. Takes at most `CONNECT_S`."""
    asked, tls = hosts[:MAX_HOSTS], tls_of(cluster)
    try:
        context = tls.context() if tls is not None and asked else None
    except OSError:  # this host's own keys are unreadable; another health rule reports that
        return {}
    endpoints = [host.endpoint for host in asked if host.has_tunnel_network]
    contacts = asyncio.gather(*(_contact(host, context) for host in asked))
    answering = await asyncio.to_thread(ping, endpoints, tries=2, wait_s=CONNECT_S / 2) if endpoints else ()
    return {
        host.name: replace(contact, answers_on_tunnel_network=host.endpoint in answering)
        for host, contact in zip(asked, await contacts, strict=True)
    }


async def _contact(host: Host, context: ssl.SSLContext | None) -> Contact:
    """Return the most informative result. A host whose agent is stopped listens only on its database ports."""
    ports = JOIN_PORT, Database.OVENBIRD.client_port
    agent, database = await asyncio.gather(*(_connect(host.address, port, context) for port in ports))
    if not host.is_central:
        return replace(agent, is_filtered=agent.reach is Reach.REACHABLE and database.reach is Reach.NO_ANSWER)
    return max(agent, database, key=lambda contact: (contact.reach is Reach.REJECTED, contact.reach is Reach.REACHABLE))


async def _connect(address: str, port: int, context: ssl.SSLContext | None) -> Contact:
    try:
        async with asyncio.timeout(CONNECT_S):
            _, writer = await asyncio.open_connection(address, port, ssl=context)
    except ssl.SSLCertVerificationError as error:
        return Contact(reach=Reach.REJECTED, why=error.verify_message, has_other_ca=error.verify_code in UNKNOWN_ISSUER)
    except (ConnectionError, ssl.SSLError) as error:  # refused or reset, so the host's kernel is running
        return Contact(reach=Reach.REACHABLE, why=describe(error))
    except OSError as error:
        return Contact(reach=Reach.NO_ANSWER, why=describe(error))
    writer.transport.abort()
    return Contact(reach=Reach.REACHABLE)
