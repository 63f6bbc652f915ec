"""What `test_foreign_routers.py` shares with other tests."""

import json

from tests.lab.hosts.join_support import OVENBIRD, ovenbird
from tests.waiting import eventually_sync

from ovenbird_lab.lab.lab import Lab
from ovenbird_lab.lab.process import Completed


def run(lab: Lab, *words: str) -> Completed:
    return ovenbird(lab.node("c1"), *words).checked(subject=" ".join(words))


def await_healthy(lab: Lab) -> None:
    def is_healthy() -> bool:
        status = ovenbird(lab.node("c1"), "status")
        assert status.ok, status.stdout + status.stderr
        return True

    eventually_sync(is_healthy, within_s=90, every_s=0.5)


def nbctl(lab: Lab, *words: str) -> str:
    return run(lab, "db", "exec", "ovn-nbctl", *words).stdout


def apply(lab: Lab, kind: str, name: str, spec: dict) -> Completed:
    text = json.dumps({"kind": kind, "name": name, "spec": spec})
    return lab.node("c1").run([OVENBIRD, "apply", "-f", "-"], stdin=text, timeout_s=60)
