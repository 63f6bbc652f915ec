"""Running guests and foreign ports are listed, protected from disruptive commands, and part of the health status."""

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress

import pytest
from tests.lab.cluster.site import FULL, RunningCluster, ping
from tests.waiting import eventually_sync

from ovenbird.model.errors import UserError
from ovenbird_lab.lab.faults import LinkDown

pytestmark = [pytest.mark.lab, pytest.mark.topology(FULL)]

PLUG = """
ip netns add $0
ip link add $0 type veth peer name eth0 netns $0
ip -n $0 link set eth0 address 52:54:00:00:00:$1 up
ip -n $0 address add 192.168.1.$1/24 dev eth0
ip link set $0 up
ovs-vsctl add-port br-int $0
"""
UNPLUG = "ovs-vsctl --if-exists del-port $0; ip link del $0; ip netns del $0"
OTHERS = """
ls-add their-net -- lsp-add their-net their-vm -- ls-add their-ext
-- lsp-add their-ext their-ln -- lsp-set-type their-ln localnet -- lsp-set-addresses their-ln unknown
-- lsp-set-options their-ln network_name=ext
-- lr-add their-router -- lrp-add their-router their-gw 0a:00:00:00:77:01 172.16.0.77/24
-- lsp-add their-ext their-peer -- lsp-set-type their-peer router -- lsp-set-addresses their-peer router
-- lsp-set-options their-peer router-port=their-gw -- lrp-set-gateway-chassis their-gw g1
"""


class Stage:
    """Creates guests and ports, and removes them afterwards."""

    def __init__(self, site: RunningCluster, undo: ExitStack) -> None:
        self.site, self.undo = site, undo

    def declare(self, name: str, number: int, more: str = "") -> None:
        self.site.apply(port(name, number, more))
        self.undo.callback(self._delete, name)

    def _delete(self, name: str) -> None:
        with suppress(UserError):  # not attached
            self.site.api.delete(f"/v1/attachments/{name}")
        with suppress(UserError):  # deleted by the test
            self.site.api.post("/v1/delete", {"objects": [{"kind": "Port", "name": name}], "force": True})

    def plug(self, host: str, name: str, number: int = 99) -> None:
        node = self.site.lab.node(host)
        self.undo.callback(node.run, ["sh", "-c", UNPLUG, name], timeout_s=20)
        node.run(["sh", "-e", "-c", PLUG, name, str(number)], timeout_s=20).checked(subject=name)

    def nbctl(self, words: str) -> None:
        self.site.central().run(["ovn-nbctl", "--no-leader-only", *words.split()], timeout_s=20).checked(subject="NB")

    def others(self) -> None:
        self.nbctl(OTHERS)
        self.undo.callback(self.nbctl, "ls-del their-net -- ls-del their-ext -- lr-del their-router")

    def guests(self) -> dict[tuple[str, str], tuple[str, str]]:
        found = self.site.api.get("/v1/guests")["guests"]
        return {(one["port"], one["node"]): (one["spec"]["type"], one["status"]["state"]) for one in found}

    def reasons(self) -> set[tuple[str, str]]:
        found = self.site.status()["reasons"]
        return {(one["rule"], one["subject"]) for one in found if one["rule"].startswith(("workload", "foreign"))}

    def await_reasons(self, wanted: set[tuple[str, str]], *, within_s: float = 30) -> None:
        def are_there() -> bool:
            assert self.reasons() == wanted
            return True

        eventually_sync(are_there, within_s=within_s, every_s=1)


@pytest.fixture
def stage(breakable: RunningCluster) -> Iterator[Stage]:
    with ExitStack() as undo:
        yield Stage(breakable, undo)


def port(name: str, number: int, more: str = "") -> str:
    spec = f"network: blue, address: 192.168.1.{number}, mac: '52:54:00:00:00:{number}', {more}"
    return f"{{kind: Port, name: {name}, spec: {{{spec}}}}}"


def test_commands_list_guests_and_foreign_objects_and_refuse_to_disconnect_them(stage: Stage) -> None:
    site = stage.site
    stage.others()
    stage.declare("web", 71)
    stage.plug("n1", "web", 71)
    stage.plug("n2", "their-vm")
    site.lab.node("n2").run(["ovs-vsctl", "set", "Interface", "their-vm", "external_ids:iface-id=their-vm"]).checked()
    running = {("web", "n1"): ("guest", "attached"), ("their-vm", "n2"): ("foreign", "attached")}
    eventually_sync(lambda: stage.guests() == running and site.bound_to("cr-their-gw") == "g1", within_s=20)

    commands = [
        (("delete", "port", "web"), ""),
        (("port", "attach", "web", "--node", "n2"), ""),
        (("apply", "-f", "-"), port("web", 72)),
        (("plan", "-f", "-"), port("web", 71, "hosts: [n2, n1]")),
    ]
    with ThreadPoolExecutor(len(commands)) as pool:
        for done in pool.map(lambda each: site.cli(*each[0], given=each[1]), commands):
            assert (done.status, "--force" in done.err) == (3, True), done
    eventually_sync(lambda: ping(site.workload("vm3"), "192.168.1.71"), within_s=10)
    assert site.cli("plan", "-f", "-", given=port("web", 71, "hosts: [n1, n2]")).status == 0

    theirs = [{"name": "their-router", "port": "cr-their-gw", "active": "g1", "physnet": "ext", "managed_as": ""}]
    assert site.cli("gateway", "list", "-o", "json").json["foreign_routers"] == theirs
    assert "their-router" in site.cli("gateway", "drain", "g1", "--dry-run").err
    costs = {one["host"]: " ".join(one["costs"]) for one in site.api.get("/v1/upgrade")["hosts"]}
    for host, name in (("n1", "web"), ("n2", "their-vm"), ("g1", "their-router")):
        assert name in costs[host]
        assert name in str(site.api.get(f"/v1/hosts/{host}/loss")["consequences"])
    assert stage.reasons() == set()

    site.lab.node("n1").run(["ip", "link", "del", "web"], timeout_s=10).checked()  # stopped; its OVS port stays
    assert site.cli("delete", "port", "web").status == 0

    LinkDown(lab=site.lab, node="g1", interface="eth1").inject()
    stage.await_reasons({("foreign_router.bad_gateway", "g1")})


def test_running_workloads_without_a_network_degrade_the_cluster_but_stopped_ones_do_not(
    stage: Stage,
) -> None:
    site = stage.site
    stage.others()
    declared = {"deleted": "", "stopped": "", "pinned": "hosts: [n1]", "second": "hosts: [n1, n2]", "far": ""}
    for number, (name, more) in enumerate((declared | {"moving": "hosts: [n2, n1]", "off": ""}).items(), 71):
        stage.declare(name, number, more)
    site.apply("{kind: FloatingIP, name: far, spec: {network: public, port: far, distributed: true}}")
    stage.undo.callback(site.delete, ("FloatingIP", "far"))
    for name in ("deleted", "stopped", "pinned", "second", "moving", "misspelt"):
        stage.plug("n2", name)
    stage.plug("n1", "moving")
    stage.plug("g3", "far")
    site.api.post("/v1/attachments", {"port": "off", "node": "n1", "spec": {"type": "interface", "interface": "tap9"}})
    stage.declare("clash", 79)
    site.lab.node("n1").run(["ip", "netns", "add", "clash"], timeout_s=10).checked()
    stage.undo.callback(site.lab.node("n1").run, ["ip", "netns", "del", "clash"], timeout_s=10)
    site.api.post("/v1/attachments", {"port": "clash", "node": "n1", "spec": {"type": "namespace"}})
    stage.nbctl("lrp-del-gateway-chassis their-gw g1 -- lrp-set-gateway-chassis their-gw nobody")

    eventually_sync(lambda: site.facts("n2")["workloads"]["plugged"] == 8, within_s=10)
    eventually_sync(lambda: stage.guests().get(("deleted", "n2")) == ("guest", "attached"), within_s=10)
    site.lab.node("n2").run(["ip", "link", "del", "stopped"], timeout_s=10).checked()
    eventually_sync(lambda: site.facts("n2")["workloads"]["plugged"] == 7, within_s=10)
    assert site.cli("delete", "port", "deleted", "--force").status == 0

    stage.await_reasons(
        {
            ("workload.port_deleted", "deleted"),
            ("workload.wrong_host", "pinned"),
            ("workload.not_activated", "second"),
            ("workload.no_uplink", "far"),
            ("workload.attach_failed", "clash"),
            ("foreign_router.no_gateway", "their-router"),
        }
    )
    assert any("misspelt" in warning for warning in site.status()["warnings"])
    guests = stage.guests()
    assert (guests["second", "n2"][1], guests["moving", "n1"][1], guests["moving", "n2"][1]) == (
        "waiting",
        "waiting",
        "attached",
    )
    assert ("stopped", "n2") not in guests

    site.apply(port("second", 74, "hosts: [n2]"))  # the repair does not need --force
    eventually_sync(lambda: stage.guests()["second", "n2"][1] == "attached", within_s=10)
