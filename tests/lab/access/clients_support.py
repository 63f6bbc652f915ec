"""What `test_clients.py` shares with other tests."""

import shutil

from tests.lab.hosts.join_support import asked

from ovenbird_lab.lab.node import Node

KEYS = "/run/client"


def certify(central: Node, machine: Node, *words: str) -> str:
    """Run `client add` or `client renew`, install the files, and return NB's connection string."""
    answer = asked(central, "client", *words, "--directory", KEYS)
    shutil.copytree(central.path(KEYS), machine.path(KEYS), dirs_exist_ok=True)
    return answer["connections"]["nb"]


def writes(machine: Node, remote: str, switch: str) -> bool:
    keys = ("-p", f"{KEYS}/key.pem", "-c", f"{KEYS}/cert.pem", "-C", f"{KEYS}/ca.pem")
    return machine.run(["ovn-nbctl", "--timeout=5", f"--db={remote}", *keys, "--may-exist", "ls-add", switch]).ok
