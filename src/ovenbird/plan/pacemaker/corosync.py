"""Generates corosync.conf(5): the transport, the nodes and the quorum settings."""

from __future__ import annotations

import re

from ovenbird.plan.pacemaker.site import Site, node_number

HEADER = "# Written by Ovenbird from the declared hosts; what others change here is lost.\n"
"""First line of every corosync.conf that Ovenbird writes."""
TOKEN_MS = 1500
"""Time after which an unresponsive host is declared lost. Consensus then takes 1.2 times as long."""
_WITNESS_MS = 3000

# With two hosts, the survivor needs no consensus (corosync.conf(5)). A witness changes that: it must not give its vote
# to one host long before the other host learns that it has lost quorum.
_CONSENSUS = "    consensus: 500\n"
_TOTEM = """\
totem {{
    version: 2
    cluster_name: {cluster}
    transport: knet
    crypto_cipher: aes256
    crypto_hash: sha256
    token: {token_ms}
    token_coefficient: 0
{consensus}}}
logging {{
    to_stderr: no
    to_syslog: yes
}}
"""
_DEVICE = """\
    device {{
        model: net
        votes: 1
        timeout: {timeout_ms}
        net {{
            host: {witness}
            algorithm: ffsplit
            tls: required
        }}
    }}
"""
_NODE = """\
    node {{
        name: {name}
        nodeid: {number}
        ring0_addr: {address}
    }}
"""


def corosync_conf(site: Site, *, token_ms: int = TOKEN_MS) -> str:
    """Return the file content, which is identical on all central hosts."""
    return "".join(
        (
            HEADER,
            _TOTEM.format(cluster=site.cluster, token_ms=token_ms, consensus=_CONSENSUS * site.is_two_node),
            "quorum {\n    provider: corosync_votequorum\n",
            *_votes(site),
            "}\nnodelist {\n",
            *(
                _NODE.format(name=name, number=node_number(address), address=address)
                for name, address in sorted(site.hosts.items())
            ),
            "}\n",
        )
    )


def _votes(site: Site) -> list[str]:
    if len(site.hosts) != 2:
        return []
    # After a full shutdown, one host cannot know whether the other has newer data, so it waits for it.
    wait = "    wait_for_all: 1\n"
    if site.uses_witness:
        return [wait, _DEVICE.format(witness=site.witness, timeout_ms=_WITNESS_MS)]
    return [wait, "    two_node: 1\n"]


def is_ours(text: str) -> bool:
    """Whether Ovenbird wrote this corosync.conf."""
    return text.startswith(HEADER)


def is_unconfigured(text: str) -> bool:
    """Whether this corosync.conf defines no real cluster: it is empty, or it is the package's sample."""
    addresses = re.findall(r"^\s*ring0_addr:\s*(\S+)", text, re.M)
    return not text.strip() or (bool(addresses) and all(address.startswith("127.") for address in addresses))
