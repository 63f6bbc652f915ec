"""What `test_package_contents.py` shares with other tests."""

from tests.hosts.machine import Machine
from tests.waiting import eventually_sync

TOOLS = ("bash-completion", "fish", "logrotate", "man-db", "zsh")


def await_healthy(host: Machine) -> None:
    eventually_sync(lambda: host.run("ovenbird", "status").ok, within_s=180, every_s=1)
