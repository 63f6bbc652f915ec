"""Measures for how long the Ovenbird database of a lab accepts no writes. `bench.election` uses it too."""

from collections.abc import Callable
from contextlib import closing, suppress
from itertools import count
from time import monotonic

from bench.changes_go_on import longest_gap_ms, writing
from bench.other_clients import BareClient
from tests.waiting import eventually_sync

from ovenbird.client.client import Client
from ovenbird.model.cluster import Database
from ovenbird.model.errors import OvenbirdError
from ovenbird.model.layout import Layout
from ovenbird.model.reports.raft_status import RaftStatus
from ovenbird_lab.lab.faults import Kill, Partition, database_file
from ovenbird_lab.lab.lab import Lab
from ovenbird_lab.lab.node import Node

SOCKET = f"{Layout().database_run(Database.OVENBIRD)}.sock"
_numbers = count()


class ApiWriter:
    """Changes one object again and again through one host's API."""

    def __init__(self, node: Node) -> None:
        self._api = Client([node.path(str(Layout().api_socket))])
        self.acknowledged_s: list[float] = []

    def once(self) -> None:
        rules = f"[{{protocol: tcp, ports: [{1 + next(_numbers) % 60_000}]}}]"
        text = f"{{kind: SecurityGroup, name: written, spec: {{in: {rules}}}}}"
        with suppress(OvenbirdError):
            self._api.post("/v1/apply", {"documents": [{"text": text}]})
            self.acknowledged_s.append(monotonic())


def raft_status(node: Node, database: Database = Database.OVENBIRD) -> RaftStatus:
    return database_file.raft_status(node, database.short) or RaftStatus()


def leader_of(lab: Lab) -> str:
    (name,) = eventually_sync(lambda: [n.name for n in lab.running_centrals() if raft_status(n).is_leader], within_s=60)
    return name


def kill(lab: Lab, leader: str) -> None:
    Kill(lab=lab, node=leader, daemon="ovenbird").inject()


def lose_power(lab: Lab, leader: str) -> None:
    """Cut the host off first, because `power_off` lets a central node close its connections."""
    Partition(lab=lab, nodes=(leader,)).inject()
    lab.power_off(leader)


def write_gaps_s(lab: Lab, leader: str, event: Callable[[], object], *, has_agents: bool = True) -> dict[str, float]:
    """Return the longest time without a write, for a client that polls all servers and for the API of a follower."""
    nodes = lab.running_centrals()
    writers = {"database": BareClient([node.path(SOCKET) for node in nodes])}
    if has_agents:
        writers["api"] = ApiWriter(next(node for node in nodes if node.name != leader))
    with closing(writers["database"]), writing(*writers.values()):
        event()
    return {name: longest_gap_ms(each.acknowledged_s) / 1000 for name, each in writers.items()}
