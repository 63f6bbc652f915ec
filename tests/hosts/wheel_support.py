"""What `test_wheel.py` shares with other tests."""

from tests.hosts.machine import Machine

RELEASE = "bookworm"
OVENBIRD = "/opt/ovenbird/bin/ovenbird"
INIT = (OVENBIRD, "init", "--uplink", "ext=eth1")


def is_healthy(host: Machine) -> bool:
    return host.run(OVENBIRD, "status").ok
