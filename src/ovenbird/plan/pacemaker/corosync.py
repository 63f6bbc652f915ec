"""Generates corosync.conf(5): the transport, the nodes and the quorum settings."""

import hashlib
import re
from collections.abc import Collection, Mapping

from ovenbird.model.errors import Refused
from ovenbird.plan.pacemaker.site import Site, node_number

HEADER = "# Written by Ovenbird from the declared hosts; what others change here is lost.\n"
"""First line of every corosync.conf that Ovenbird writes."""
TOKEN_MS = 1500
"""Time after which an unresponsive host is declared lost. Consensus then takes 1.2 times as long."""
_WITNESS_MS = 3000
UNIQUE_NAME = "unique-name:"
"""The prefix of the key of a cluster whose Corosync name is unique."""
_MAX_NAME = 64
"""The name is also the common name of the certificate for the witness (RFC 5280, `ub-common-name`)."""

# With two hosts, the survivor needs no consensus (corosync.conf(5)). A witness changes that: it must not give its vote
# to one host long before the other host learns that it has lost quorum.
_CONSENSUS = "    consensus: 500\n"
_TWO_NODE = "    two_node: 1\n"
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
{second}    }}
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
                _NODE.format(name=name, number=node_number(address), address=address, second=_second_link(site, name))
                for name, address in sorted(site.hosts.items())
            ),
            "}\n",
        )
    )


def _second_link(site: Site, name: str) -> str:
    return f"        ring1_addr: {site.second_links[name]}\n" if site.second_links else ""


def without_changed_link(before: str, wanted: str) -> str:
    """Return the file to load between two others, or "". A running Corosync can add a link, but not renumber one."""
    old, new = (dict(re.findall(r"ring0_addr: (\S+)\s+ring1_addr: (\S+)", text)) for text in (before, wanted))
    is_renumbered = any(new.get(node, address) != address for node, address in old.items())
    return re.sub(r" *ring1_addr: .*\n", "", before) if is_renumbered else ""


def without_new_votes(before: str, wanted: str) -> str:
    """Return the file with which a lone host lets others connect, or "" if it needs none.

    With `wanted`, it would lack the quorum until they have connected. In this file, only its own vote is expected.
    """
    known = _node_names(before)
    if not is_ours(before) or len(known) != 1 or len(_node_names(wanted)) == 1 or _TWO_NODE in wanted:
        return ""
    text = re.sub(r"(corosync_votequorum\n)(?: .*\n)*", r"\1", wanted)
    return re.sub(r"( +)name: (\S+)\n", lambda at: at[0] + f"{at[1]}quorum_votes: 0\n" * (at[2] not in known), text)


def _node_names(conf: str) -> list[str]:
    return re.findall(r"^\s*name:\s*(\S+)", conf, re.M)


def _votes(site: Site) -> list[str]:
    if len(site.hosts) != 2:
        return []
    # After a full shutdown, one host cannot know whether the other has newer data, so it waits for it.
    wait = "    wait_for_all: 1\n"
    if site.uses_witness:
        return [wait, _DEVICE.format(witness=site.witness, timeout_ms=_WITNESS_MS)]
    return [wait, _TWO_NODE]


def awaited_hosts(site: Site, conf: str, running: Collection[str]) -> tuple[str, ...]:
    """Return the new hosts, of which one must run Corosync before a host replaces its `conf`; none if it need not wait.

    `running` are the hosts that run Corosync, including this one. With fewer than two of them, the new node list would
    cost the quorum, and a new host cannot fetch the Corosync key without the databases. A witness may be down.
    """
    if not is_ours(conf) or site.is_two_node or len(site.hosts.keys() & set(running)) > 1:
        return ()
    return tuple(sorted(site.hosts.keys() - {*_node_names(conf), *running}))


def corosync_name(cluster: str, key: str) -> str:
    """Return the name by which Corosync and the witness know a cluster.

    The witness tells clusters apart by name alone. Deriving the name from the key makes it unique, and the same on all
    hosts that can form a membership. A running Corosync cannot be renamed, so older keys keep the plain name.
    """
    if not key.startswith(UNIQUE_NAME):
        return cluster
    suffix = "-" + hashlib.sha256(key.encode()).hexdigest()[:12]
    return cluster[: _MAX_NAME - len(suffix)] + suffix


def witness_clients(listing: str, name: str) -> dict[str, str]:
    """Return the address of each node ID that has this cluster name in the output of `corosync-qnetd-tool -l`."""
    section = listing.partition(f'Cluster "{name}":\n')[2].partition('\nCluster "')[0]
    return dict(re.findall(r"Node ID (\d+):\s+Client address:\s+(?:::ffff:)?(\S+):\d+", section))


def check_name_is_free(site: Site, clients: Mapping[str, str]) -> None:
    """Raise Refused if a witness has clients under this site's name that are not its hosts."""
    own = {str(node_number(address)) for address in site.hosts.values()}
    if others := sorted(address for number, address in clients.items() if number not in own):
        raise Refused(
            f"this witness already serves another cluster named {site.cluster}; neither cluster could fail over",
            code="witness_name_taken",
            subject=site.cluster,
            evidence=f"its hosts connect from {', '.join(others)}",
            hint="run the command on another machine; see `ovenbird docs two-hosts#share-a-witness`",
        )


def is_ours(text: str) -> bool:
    """Whether Ovenbird wrote this corosync.conf."""
    return text.startswith(HEADER)


def is_unconfigured(text: str) -> bool:
    """Whether this corosync.conf defines no real cluster: it is empty, or it is the package's sample."""
    addresses = re.findall(r"^\s*ring0_addr:\s*(\S+)", text, re.M)
    return not text.strip() or (bool(addresses) and all(address.startswith("127.") for address in addresses))
