"""Two of three central hosts are permanently lost. The cluster is recovered from the third without a traffic outage."""

import json
import re
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from tests.interfaces.command import Done, ovenbird
from tests.lab.labs import Topology
from tests.waiting import eventually_sync

from ovenbird_lab.lab.lab import Lab

pytestmark = [
    pytest.mark.lab,
    pytest.mark.timeout(300),
    pytest.mark.destructive,
    pytest.mark.topology(Topology.sized(central=3, gateways=0, computes=2)),
]
OVENBIRD = str(Path(sys.prefix) / "bin" / "ovenbird")
PORT = "kind: Port\nname: {0}\nspec: {{network: blue, address: 10.1.0.{1}}}\n"
PINGS = 600


def test_traffic_continues_and_the_network_can_be_changed_again(lab: Lab) -> None:
    first = lab.node("c1")

    def ask(*words: str, given: str = "") -> Done:
        done = ovenbird(*words, server=first.path("/run/ovenbird/api.sock"), given=given)
        assert done.status == 0, done
        return done

    def plug(port: str, number: int, node: str) -> None:
        # ovn-controller also tries the lost hosts, for a few seconds each.
        ask("apply", "-f", "-", "--wait", "--timeout", "120", given=PORT.format(port, number))
        ask("port", "attach", port, "--node", node, "--wait")

    def ping(number: int, count: int) -> int:
        command = ["ping", "-q", "-i", "0.1", "-W", "1", "-c", str(count), f"10.1.0.{number}"]
        output = lab.node("n1").workload("web").run(command, timeout_s=120).stdout
        return int(re.search(r"(\d+) received", output)[1])

    ask("apply", "-f", "-", given="{kind: Network, name: blue, spec: {cidr: 10.1.0.0/24}}")
    plug("web", 11, "n1")
    plug("db", 12, "n2")
    eventually_sync(lambda: ping(12, 1) == 1, within_s=20)
    with ThreadPoolExecutor(1) as pool:
        answered = pool.submit(ping, 12, PINGS)
        lab.power_off("c2")
        lab.power_off("c3")

        def recovered() -> list[str]:
            words = ["--without", "c2", "--without", "c3", "-o", "json"]
            result = json.loads(first.run([OVENBIRD, "db", "recover", *words], timeout_s=90).stdout)
            return result.get("recovered", [])

        assert eventually_sync(recovered, within_s=30) == ["nb", "sb", "ovenbird"]
        eventually_sync(lambda: ask("get", "ports"), within_s=30)
        plug("new", 13, "n2")
        eventually_sync(lambda: ping(13, 1) == 1, within_s=20)
        assert answered.result() >= PINGS - 2

    # No attachment of n1 has changed since the recovery.
    ask("port", "detach", "web")
    eventually_sync(lambda: not lab.node("n1").run(["ip", "netns", "list"]).checked(subject="n1").stdout, within_s=20)
