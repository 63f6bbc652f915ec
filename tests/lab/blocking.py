"""Blocks a TCP port of a lab node, as a firewall would."""

from collections.abc import Iterator
from contextlib import contextmanager

from ovenbird_lab.lab.node import Node


@contextmanager
def blocked_port(node: Node, port: int, *, source: Node | None = None, resets: bool = False) -> Iterator[None]:
    """Drop the packets to a port, or answer them with a reset. With `source`, only that node's packets."""
    sender = f"ip saddr {source.address}" if source else ""
    rule = f"{sender} tcp dport {port} {'reject with tcp reset' if resets else 'drop'}"
    node.run(["nft", f"table inet block {{ chain in {{ type filter hook input priority 0; {rule}; }}; }}"]).checked()
    try:
        yield
    finally:
        node.run(["nft", "delete table inet block"]).checked()
