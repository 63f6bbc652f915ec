"""Running commands in workloads and listing their locations, from outside their hosts."""

import pytest
from tests.lab.cluster.site import ADDRESS, DISTRIBUTED, FULL, OUTSIDE, RunningCluster, ping
from tests.waiting import eventually_sync

from ovenbird_lab.lab.faults import PowerOff

pytestmark = [pytest.mark.lab, pytest.mark.daemons, pytest.mark.topology(FULL)]


@pytest.mark.ci
def test_command_runs_in_a_workload_on_any_host(site: RunningCluster) -> None:
    for port in ("vm1", "Port/vm3"):
        done = site.cli("port", "exec", port, "--", "ip", "-4", "-br", "address", "show", "eth0")
        assert ADDRESS[port.removeprefix("Port/")] in done.out, done
    assert site.cli("port", "exec", "vm1", "--", "ping", "-c3", "-W5", OUTSIDE).status == 0
    assert site.cli("port", "exec", "vm1", "--", "sh", "-c", "exit 7").status == 7
    assert site.cli("port", "shell", "vm3", given="hostname; exit 3\n").status == 3
    assert "Port/vm9 is not attached" in site.cli("port", "exec", "vm9", "--", "true").err


def test_port_list_shows_each_workloads_host_and_addresses(site: RunningCluster) -> None:
    rows = {line.split()[0]: line.split() for line in site.cli("port", "list").out.splitlines()[1:]}
    assert rows["vm3"][1:6] == ["n2", "namespace", "attached", ADDRESS["vm3"], DISTRIBUTED]


@pytest.mark.ci
def test_rollback_reconnects_a_deleted_port_with_its_addresses(site: RunningCluster) -> None:
    port = "{kind: Port, name: undone, spec: {network: blue}}"
    start = site.apply(f"{port}\n---\n{{kind: FloatingIP, name: undone, spec: {{network: public, port: undone}}}}")
    try:
        site.api.post("/v1/attachments", {"port": "undone", "node": "n1"})
        public = site.api.get("/v1/objects/FloatingIP/undone")["assigned"]["address"]
        eventually_sync(lambda: ping(site.lab.outside, public), within_s=20)
        assert site.cli("delete", "port/undone", "floatingip/undone", "--detach").status == 0
        eventually_sync(lambda: not ping(site.lab.outside, public), within_s=20)
        done = site.cli("rollback", str(start["revision"]), "-o", "json")
        assert (done.json["attached"], done.json["warnings"]) == ([{"port": "undone", "node": "n1"}], [])
        eventually_sync(lambda: ping(site.lab.outside, public), within_s=20)
    finally:
        site.api.post("/v1/rollback", {"revision": start["rollback_to"], "force": True})


def test_workload_on_a_powered_off_host_is_not_shown_as_attached(breakable: RunningCluster) -> None:
    """Its host's last report is stale as soon as the peers report the host's BFD sessions down."""
    PowerOff(lab=breakable.lab, node="n2").inject()

    def is_unknown() -> bool:
        rows = {one["port"]: one["status"] for one in breakable.api.get("/v1/attachments")["attachments"]}
        return (rows["vm1"]["state"], rows["vm3"]["state"]) == ("attached", "unknown")

    eventually_sync(is_unknown, within_s=10)
    assert "n2 is down or unreachable" in breakable.cli("port", "list").out
