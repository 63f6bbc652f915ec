"""What `test_failover.py` shares with other tests."""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager

from tests.lab.cluster.site import (
    FLOATING,
    OUTSIDE,
    OUTSIDE_VLAN,
    SPACING_MS,
    RunningCluster,
    ping,
)
from tests.waiting import eventually_sync

from ovenbird_lab.drill.load.load import Load, Stream
from ovenbird_lab.drill.record.outage import Record, largest

STREAMS = {
    "r1": (
        Stream(name="snat", node="n1", workload="vm1", target=OUTSIDE),
        Stream(name="floating-ip", node="n2", workload="vm2", target=OUTSIDE),
        Stream(name="from-outside", node="outside", workload="", target=FLOATING),
    ),
    "tenant": (Stream(name="vlan", node="n1", workload="vm4", target=OUTSIDE_VLAN),),
}
PORTS = {"r1": "cr-r1_public", "tenant": "cr-tenant_tenant-uplink"}


@contextmanager
def traffic(site: RunningCluster, router: str = "r1") -> Iterator[Load]:
    """Run every kind of traffic through a router's gateway."""
    for stream in STREAMS[router]:
        eventually_sync(lambda stream=stream: flows(site, stream), within_s=10)
    with Load(site.lab, STREAMS[router], interval_ms=SPACING_MS) as load:
        assert not load.wait_flowing(timeout_s=30)  # or the probes' start would count as an outage
        yield load


def flows(site: RunningCluster, stream: Stream) -> bool:
    node = site.lab.node(stream.node)
    return ping(node.workload(stream.workload) if stream.workload else node, stream.target)


def passed(load: Load, since_ns: int, *, packets: int = 60, router: str = "r1") -> None:
    """Wait until every stream has delivered `packets` packets since `since_ns` (60 is 1.5 s of traffic)."""

    def have() -> bool:
        counts = {
            stream.name: sum(at_ns > since_ns for _, at_ns in load.received(stream.name)) for stream in STREAMS[router]
        }
        assert min(counts.values()) >= packets, counts
        return True

    eventually_sync(have, within_s=20, every_s=0.2)


def outages_ms(records: Sequence[Record], start_ns: int, end_ns: int) -> dict[str, float]:
    return {record.name: largest(record, start_ns, end_ns).ms for record in records}
