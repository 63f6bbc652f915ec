"""What `test_check.py` shares with other tests."""

from tests.lab.cluster.site import RunningCluster

from ovenbird.model.cluster import Database
from ovenbird.process.system.keys import command_options


def nbctl(site: RunningCluster, words: str) -> None:
    reach = command_options(site.lab.spec.cluster(), Database.NB)
    argv = ["ovn-nbctl", "--timeout=10", *reach, *words.split()]
    site.central().run(argv, timeout_s=15).checked(subject="ovn-nbctl")
