"""What `test_upgrade.py` shares with other tests."""

import signal
from pathlib import Path

from ovenbird_lab.lab.node import Node, start_agent


def install(node: Node, code: Path | None) -> None:
    """Restart a host's agent with an older version, or with this one."""
    agent = node.daemon("agent")
    agent.signal(signal.SIGTERM)
    assert agent.wait_gone(timeout_s=30)
    start_agent(node, variables={"PYTHONPATH": str(code)} if code else None)
