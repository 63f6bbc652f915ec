"""One of two gateways fails while no other host has workloads behind the router, so the survivor has no BFD peer."""

from contextlib import AbstractContextManager

import pytest
from tests.gateway_monitor import Traffic, monitor_traffic, shell
from tests.lab.labs import Topology, await_healthy
from tests.waiting import eventually_sync

from ovenbird.client.client import Client
from ovenbird_lab.lab.faults import Partition, PowerOff
from ovenbird_lab.lab.lab import Lab

LAB_FILE = """
nodes:
  - {name: c1, roles: [central]}
  - {name: g1, roles: [gateway, compute]}
  - {name: g2, roles: [gateway, compute]}
"""
pytestmark = [pytest.mark.lab, pytest.mark.topology(Topology.of(LAB_FILE))]
ADDRESS = "172.16.0.1"
OUTSIDE = "172.16.0.254"
DECLARED = f"""
kind: ExternalNetwork
name: public
spec: {{physnet: ext, cidr: 172.16.0.0/24, gateway: 172.16.0.254, pool: [172.16.0.100-172.16.0.199]}}
---
kind: Router
name: r1
spec: {{external: {{network: public, address: {ADDRESS}}}, gateways: {{failback: manual}}}}
"""
BEHIND = """---
kind: Network
name: blue
spec: {cidr: 192.168.1.0/24, router: r1}
---
kind: Port
name: vm
spec: {network: blue}
---
kind: FloatingIP
name: vm
spec: {network: public, address: 172.16.0.101, port: vm}
"""
OUTAGE_LIMIT_S = 4.0
"""Less than the controller needs to find a gateway dead."""


@pytest.fixture
def api(lab: Lab) -> Client:
    """The API of a healthy cluster whose router has both gateways."""
    await_healthy(lab)
    api = Client(lab.central_sockets())
    api.post("/v1/apply", {"documents": [{"file": "test", "text": DECLARED}], "dry_run": False})
    eventually_sync(lambda: len(order(api)) == 2 and active(api) == order(api)[0] and answered(lab), within_s=60)
    return api


@pytest.fixture
def workload(lab: Lab, api: Client) -> None:
    """A workload on the active gateway."""
    first = active(api)
    api.post("/v1/apply", {"documents": [{"file": "test", "text": DECLARED + BEHIND}], "dry_run": False})
    api.post("/v1/attachments", {"port": "vm", "node": first, "spec": {"type": "namespace"}})
    eventually_sync(lambda: reaches_outside(lab, first), within_s=20)
    await_healthy(lab)


@pytest.mark.before("workload")
def test_survivor_becomes_active_and_the_failed_gateway_returns_as_standby(lab: Lab, api: Client) -> None:
    dead = active(api)
    fault = PowerOff(lab=lab, node=dead)
    fault.inject()
    eventually_sync(lambda: active(api) not in ("", dead) and answered(lab), within_s=30)
    assert "gateway.apart" in rules(api)
    fault.heal()
    eventually_sync(lambda: dead in order(api), within_s=60)
    assert order(api)[-1] == dead
    assert answered(lab)
    causes = [change["cause"] for change in api.get("/v1/gateways/history")["changes"]]
    assert causes[0] == "unpaired"


@pytest.mark.before("workload")
def test_bfd_session_stays_up_if_the_returning_gateway_preempts(lab: Lab, api: Client) -> None:
    """The end of the partition coincides with a planned move, which delays the change of the router's group."""
    preempting = DECLARED.replace("manual", "preempt")
    api.post("/v1/apply", {"documents": [{"file": "test", "text": preempting}], "dry_run": False})
    eventually_sync(lambda: active(api) == routers(api)["home"], within_s=30)
    dead, survivor = order(api)
    fault = PowerOff(lab=lab, node=dead)
    fault.inject()
    eventually_sync(lambda: order(api) == [survivor] and active(api) == survivor, within_s=30)
    assert has_bfd_watch(lab)
    log = lab.node(survivor).path("/var/log/ovn/ovn-controller.log")
    before = log.read_text().count("Disabled BFD")
    fault.heal()
    eventually_sync(lambda: active(api) == dead and answered(lab), within_s=60)
    eventually_sync(lambda: not has_bfd_watch(lab), within_s=10)
    assert log.read_text().count("Disabled BFD") == before


@pytest.mark.usefixtures("workload")
def test_active_gateway_keeps_serving_its_own_workloads_when_the_standby_fails(lab: Lab, api: Client) -> None:
    first, standby = order(api)
    fault = PowerOff(lab=lab, node=standby)
    with monitor(lab, first) as traffic:
        fault.inject()
        eventually_sync(lambda: "gateway.apart" in rules(api), within_s=30)
        eventually_sync(lambda: last_outage(api) == (first, first, "resumed"), within_s=20)
        fault.heal()
        eventually_sync(lambda: order(api) == [first, standby], within_s=60)
        eventually_sync(traffic.flows, within_s=10)
        print(f"outage {traffic.outage_s():.2f} s")  # noqa: T201 - `pytest -rP` shows it
        assert traffic.outage_s() < OUTAGE_LIMIT_S
        assert not traffic.duplicates()


@pytest.mark.usefixtures("workload")
def test_only_one_gateway_answers_while_the_underlay_of_the_other_is_cut(lab: Lab, api: Client) -> None:
    first, standby = order(api)
    fault = Partition(lab=lab, nodes=(standby,))
    with monitor(lab, first) as traffic:
        fault.inject()
        eventually_sync(lambda: order(api) == [first] and traffic.flows(), within_s=30)
        assert not traffic.duplicates()
        print(f"outage {traffic.outage_s():.2f} s")  # noqa: T201
    fault.heal()


def has_bfd_watch(lab: Lab) -> bool:
    groups = lab.node("c1").run(["ovn-nbctl", "--bare", "--columns=name", "list", "HA_Chassis_Group"])
    return "public_watch" in groups.checked().stdout.split()


def monitor(lab: Lab, node: str) -> AbstractContextManager[Traffic]:
    upstream = shell(lab.outside)
    return monitor_traffic(shell(lab.node(node)), "vm", OUTSIDE, upstream, "eth0", "172.16.0.101")


def last_outage(api: Client) -> tuple[str, str, str] | None:
    last = api.get("/v1/gateways/history")["changes"][0]
    return (last["from"], last["to"], last["cause"]) if last["outage_ms"] else None


def reaches_outside(lab: Lab, node: str) -> bool:
    return lab.node(node).run(["ip", "netns", "exec", "vm", "ping", "-n", "-c1", "-W1", OUTSIDE], timeout_s=5).ok


def rules(api: Client) -> set[str]:
    return {one["rule"] for one in api.get("/v1/status")["reasons"]}


def active(api: Client) -> str:
    return str(routers(api).get("active") or "")


def order(api: Client) -> list[str]:
    return list(routers(api).get("order") or ())


def routers(api: Client) -> dict[str, object]:
    return next(iter(api.get("/v1/gateways")["routers"]), {})


def answered(lab: Lab) -> bool:
    return lab.outside.run(["ping", "-n", "-c1", "-W1", ADDRESS], timeout_s=5).ok
