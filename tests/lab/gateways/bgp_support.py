"""What `test_bgp.py` shares with other tests."""

from collections.abc import Iterator
from contextlib import contextmanager

from ovenbird_lab.lab.node import Node


@contextmanager
def filtered(node: Node, hook: str, rule: str) -> Iterator[None]:
    """Load a chain of another program, such as Docker or a firewall."""
    chain = f"add chain inet other c {{ type filter hook {hook} priority 0; }}"
    node.run(["nft", f"add table inet other; {chain}; add rule inet other c {rule}"]).checked()
    try:
        yield
    finally:
        node.run(["nft", "delete table inet other"]).checked()
