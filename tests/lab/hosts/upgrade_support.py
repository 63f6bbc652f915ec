"""What `test_upgrade.py` shares with other tests."""

import signal

from ovenbird_lab.lab.node import Node, start_agent


def install(node: Node) -> None:
    """Restart a host's agent with this version."""
    agent = node.daemon("agent")
    agent.signal(signal.SIGTERM)
    assert agent.wait_gone(timeout_s=30)
    start_agent(node)
