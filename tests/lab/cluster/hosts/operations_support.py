"""What `test_operations.py` shares with other tests."""

import signal

from ovenbird_lab.lab.node import Node


def kill_agent(node: Node) -> None:
    agent = node.daemon("agent")
    agent.signal(signal.SIGKILL)
    assert agent.wait_gone(timeout_s=10)
