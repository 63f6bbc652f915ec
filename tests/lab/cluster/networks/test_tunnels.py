"""Tunnels that drop everything, or only full-size packets: status and `check connectivity` name the hosts."""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import pytest
from tests.lab.cluster.site import FEW_HOSTS, FULL, RunningCluster
from tests.waiting import eventually_sync

from ovenbird_lab.lab.faults import Exit, Partition
from ovenbird_lab.lab.process import Process
from ovenbird_lab.lab.wiring import in_network_of, underlay_ports

pytestmark = [pytest.mark.lab, pytest.mark.topology(FULL)]


def reasons(site: RunningCluster) -> dict[tuple[str, str], str]:
    found = site.status()["reasons"]
    return {(one["rule"], one["subject"]): one["message"] for one in found if one["rule"].startswith("tunnel.")}


def why_vm1_misses_vm3(site: RunningCluster) -> dict[str, Any]:
    (ping,) = site.api.post("/v1/connectivity", {"ports": ["vm1"], "to": "vm3"}, timeout_s=120)["pings"]
    return {"state": ping["state"], **(ping["why"] or {})}


def all_answer(site: RunningCluster) -> bool:
    return all(site.facts(host).get("tunnels", {}).get("answers") for host in ("n1", "n2"))


@contextmanager
def mtu_1400(place: Process, interface: str) -> Iterator[None]:
    in_network_of(place, ["ip", "link", "set", interface, "mtu", "1400"]).checked(subject=interface)
    try:
        yield
    finally:
        in_network_of(place, ["ip", "link", "set", interface, "mtu", "1500"]).checked(subject=interface)


def test_geneve_dropped_in_one_direction_is_a_fault_between_hosts_that_share_a_network(
    breakable: RunningCluster,
) -> None:
    site = breakable
    if not FEW_HOSTS:  # g3 has no router, so it shares nothing with n1
        Partition(lab=site.lab, nodes=("n1",), peers=("g3",), plane="data").inject()
    Exit(lab=site.lab, node="n1", daemon="ovn-controller").inject()  # its replacement removes the probe flows
    eventually_sync(lambda: all_answer(site) and why_vm1_misses_vm3(site)["state"] == "answered", within_s=30)
    fault = Partition(lab=site.lab, nodes=("n1",), peers=("n2",), direction="out", plane="data")
    fault.inject()

    why = why_vm1_misses_vm3(site)
    assert (why["state"], why["rule"], "n1 and n2" in why["message"]) == ("silent", "tunnel_down", True)
    assert list(eventually_sync(lambda: reasons(site), within_s=30, every_s=0.5)) == [("tunnel.down", "n1-n2")]
    eventually_sync(lambda: site.facts("n1")["tunnels"].get("faults") == [{"peer": "n2", "path_mtu": 0}], within_s=10)

    fault.heal()
    eventually_sync(lambda: site.status()["verdict"] == "healthy", within_s=10, every_s=0.5)


def test_a_switch_port_with_a_small_mtu_is_reported_once_as_a_fault_of_its_host(breakable: RunningCluster) -> None:
    site = breakable
    with mtu_1400(site.lab.fabric.require_init(), underlay_ports("n2")[0]):
        eventually_sync(lambda: list(reasons(site)) == [("tunnel.mtu", "n2")], within_s=30, every_s=0.5)
        assert "1400" in reasons(site)["tunnel.mtu", "n2"]
        why = why_vm1_misses_vm3(site)
        assert (why["state"], why["rule"], "1400" in why["message"]) == ("small", "tunnel_mtu", True)


def test_an_underlay_interface_with_a_small_mtu_is_named(breakable: RunningCluster) -> None:
    site = breakable
    with mtu_1400(site.lab.node("n1").require_init(), "eth0"):
        message = eventually_sync(lambda: reasons(site).get(("tunnel.nic_mtu", "n1")), within_s=30, every_s=0.2)
        assert ("eth0" in message, "1400" in message) == (True, True)
