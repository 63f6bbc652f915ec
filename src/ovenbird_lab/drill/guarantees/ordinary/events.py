"""Brings about each ordinary event. Everything happens in the lab's namespaces, and ends with them at the latest."""

import os
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import AbstractContextManager, ExitStack, contextmanager, nullcontext, suppress
from pathlib import Path

from ovenbird.model.errors import Unavailable
from ovenbird_lab.drill.connections.site import wait_until
from ovenbird_lab.drill.guarantees.ordinary import program
from ovenbird_lab.drill.guarantees.ordinary.site import (
    CENTRAL,
    COMPUTE,
    CORE_NEXT_HOP,
    FLOATING_IP,
    NEXT_HOP,
    OTHER_COMPUTE,
    ROUTERS,
    SERVER_ADDRESS,
    UPSTREAMS,
    Site,
    make_master,
    resign,
    shell,
)
from ovenbird_lab.lab.faults import Fault
from ovenbird_lab.lab.faults.resources import CpuLoad
from ovenbird_lab.lab.lab import Lab
from ovenbird_lab.lab.node import Node, Workload

Block = AbstractContextManager[object]
Place = Node | Workload
CAPACITY_PER_S = 300
"""More than the measured traffic needs."""
EXCESS_PER_S = 260
"""With the measured traffic, a link then has to drop between a tenth and a third of the packets."""
STAGGER_S = 2.0
_VRRP = "vrrp-"
_KEEPALIVED = """
global_defs {{
    vrrp_version 3
}}
vrrp_instance site {{
    interface eth0
    virtual_router_id 7
    priority {priority}
    advert_int 0.3
    {vmac}
    virtual_ipaddress {{
        {next_hop}/32
        {core_next_hop}/32 dev eth1
    }}
}}
"""


@contextmanager
def _rules(place: Place, family: str, hook: str, *rules: str) -> Iterator[None]:
    chain = f"type filter hook {hook} priority 0; {'; '.join(rules)};"
    place.run(["nft", f"table {family} event {{ chain {hook} {{ {chain} }}; }}"]).checked(subject=place.name)
    try:
        yield
    finally:
        place.run(["nft", "delete", "table", family, "event"]).checked(subject=place.name)


def _on_switch(site: Site, *rules: str) -> Block:
    return _rules(site.lab.fabric, "bridge", "forward", *rules)


@contextmanager
def _running(place: Place, argv: Sequence[str]) -> Iterator[None]:
    quiet = {"stdin": subprocess.DEVNULL, "stdout": subprocess.DEVNULL, "stderr": subprocess.DEVNULL}
    with place.popen(argv, start_new_session=True, **quiet) as process:
        try:
            yield
            if process.poll() is not None:
                raise Unavailable(f"{argv[-1]} has exited in {place.name}, so nothing was measured", subject=place.name)
        finally:
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGTERM)


def _program(place: Place, *words: object) -> Block:
    return _running(place, [sys.executable, "-I", program.__file__, *map(str, words)])


@contextmanager
def _together(*blocks: Block) -> Iterator[None]:
    with ExitStack() as stack:
        for block in blocks:
            stack.enter_context(block)
        yield


@contextmanager
def _between(place: Place, begin: str, end: str) -> Iterator[None]:
    shell(place, begin)
    try:
        yield
    finally:
        shell(place, end)


@contextmanager
def _injected(fault: Fault) -> Iterator[None]:
    fault.inject()
    try:
        yield
    finally:
        fault.heal()


def external_pause(lab: Lab) -> Block:
    """Have the external switch forward nothing."""
    return _pause(lab, "x-*")


def underlay_pause(lab: Lab) -> Block:
    """Have the switch of the tunnels forward nothing."""
    return _pause(lab, "t-*" if lab.spec.tunnel_network else "u-*")


def _pause(lab: Lab, ports: str) -> Block:
    return _rules(lab.fabric, "bridge", "forward", f'iifname "{ports}" drop')


def _policed(site: Site, direction: str, ports: Sequence[str], flood: Block) -> Block:
    limit = f"limit rate over {CAPACITY_PER_S}/second burst 20 packets drop"
    return _together(_on_switch(site, *(f'{direction} "{port}" {limit}' for port in ports)), flood)


def _uplinks(site: Site) -> list[str]:
    return ["r-g1", "r-g2"] if site.is_routed else ["x-g1", "x-g2"]


def _inbound(site: Site, per_s: int = EXCESS_PER_S, size_bytes: int = 32) -> Block:
    return _program(site.server, "flood", FLOATING_IP, per_s, size_bytes)


def _outbound(site: Site, size_bytes: int = 32) -> Block:
    return _program(site.lab.node(COMPUTE).workload("vm1"), "flood", SERVER_ADDRESS, EXCESS_PER_S, size_bytes)


def _queue(site: Site, port: str, latency_ms: int, flood: Block) -> Block:
    """Limit a switch port to 2 Mbit/s, which is less than a flood of large packets needs."""
    add = f"tc qdisc add dev {port} root tbf rate 2mbit burst 4k latency {latency_ms}ms"
    return _together(_between(site.lab.fabric, add, f"tc qdisc del dev {port} root"), flood)


def _upstream_drops(site: Site, packets: str) -> Block:
    return _rules(site.upstream, "ip", "input", f"{packets} drop")


def _arp_drops(router: Place, limit: str = "") -> Block:
    return _rules(router, "arp", "input", f"arp operation request {limit} drop")


def _learns_from_ip(site: Site) -> Block:
    forget = "ip neighbor flush dev eth0 nud permanent"
    return _together(_between(site.upstream, "true", forget), _program(site.upstream, "learn", "eth0"))


@contextmanager
def _former_master_answers(site: Site) -> Iterator[None]:
    make_master(site.backup)
    with _rules(site.upstream, "ip", "forward", f"ip daddr {SERVER_ADDRESS} drop"):
        yield
    make_master(site.upstream)
    resign(site.backup)


def _upstream_reboot(site: Site) -> Block:
    silence = _on_switch(site, 'iifname "x-u1" drop', 'oifname "x-u1" drop')
    # It returns with an empty ARP cache.
    return _together(silence, _between(site.upstream, "true", "ip neighbor flush dev eth0"))


@contextmanager
def _ecmp_staggered(site: Site) -> Iterator[None]:
    with _rules(site.lab.fabric, "bridge", "prerouting", 'iifname "x-*" drop'):
        yield
        chain = "bridge event prerouting"
        shell(site.lab.fabric, f"nft 'flush chain {chain}; add rule {chain} iifname x-u2 drop'")
        time.sleep(STAGGER_S)


@contextmanager
def _compute_reboot(site: Site) -> Iterator[None]:
    site.lab.power_off(OTHER_COMPUTE)
    yield
    site.lab.power_on(OTHER_COMPUTE)  # its agent starts its daemons, also beside stock OVN


def require_programs(events: Iterable[str]) -> None:
    """Raise `Unavailable` if one of these events needs a program that is missing."""
    if any(event.startswith(_VRRP) for event in events) and not shutil.which("keepalived", path="/usr/sbin:/usr/bin"):
        hint = "install the Debian package keepalived, or select other events with --event"
        raise Unavailable("the failover of an upstream pair needs keepalived, which is not installed", hint=hint)


def _keepalived(site: Site, name: str, *, has_vmac: bool) -> Block:
    priority, vmac = 200 if name == "u1" else 100, "use_vmac" * has_vmac
    text = _KEEPALIVED.format(priority=priority, vmac=vmac, next_hop=NEXT_HOP, core_next_hop=CORE_NEXT_HOP)
    file = f"/run/keepalived-{name}"
    site.lab.outside.path(f"{file}.conf").write_text(text)
    # Both share /run, and one would not start while the other has locked any of these files.
    pid_files = (f"--{part}={file}-{part}.pid" for part in ("pid", "vrrp_pid", "checkers_pid", "bfd_pid"))
    argv = ["keepalived", "--dont-fork", "--vrrp", f"--use-file={file}.conf", *pid_files]
    return _running(site.lab.outside.workload(name), argv)


def _is_master(router: Place) -> bool:
    return f"{NEXT_HOP}/" in router.run(["ip", "-o", "address"]).stdout


@contextmanager
def _vrrp_pair(site: Site, *, has_vmac: bool) -> Iterator[None]:
    resign(site.upstream)
    with _together(*(_keepalived(site, name, has_vmac=has_vmac) for name in UPSTREAMS)):
        wait_until("u1 is the only master", lambda: _is_master(site.upstream) and not _is_master(site.backup))
        yield
    # It takes a second to exit, and the next one would not start until then.
    wait_until("keepalived has stopped", lambda: not any(site.lab.outside.path("/run").glob("keepalived-*.pid")))
    make_master(site.upstream)


@contextmanager
def _master_loses_its_link(site: Site) -> Iterator[None]:
    with _between(site.lab.fabric, "ip link set x-u1 down", "ip link set x-u1 up"):
        yield
        if not _is_master(site.backup):
            raise Unavailable("keepalived has not failed over, so nothing was measured", subject="u2")


@contextmanager
def _one_core(site: Site) -> Iterator[None]:
    """Let all hosts of the lab share one core."""

    def confine(cores: set[int]) -> None:
        for process in (process for node in site.lab.nodes.values() for process in node.processes()):
            with suppress(OSError):  # it has exited
                for thread in Path(f"/proc/{process.pid}/task").iterdir():
                    os.sched_setaffinity(int(thread.name), cores)

    every_core = os.sched_getaffinity(0)
    confine({min(every_core)})
    try:
        yield
    finally:
        confine(every_core)


_PINGS = "icmp type echo-request"
ACTIONS: dict[str, Callable[[Site], Block]] = {
    "underlay-pause": lambda site: underlay_pause(site.lab),
    "underlay-pause-one-core": lambda site: underlay_pause(site.lab),
    "external-pause": lambda site: external_pause(site.lab),
    "external-pause-one-core": lambda site: external_pause(site.lab),
    "management-pause": lambda site: _on_switch(site, f"iifname u-{CENTRAL} drop", f"oifname u-{CENTRAL} drop"),
    "switch-forgets": lambda site: _between(
        site.lab.fabric,
        "ip link set outside type bridge ageing_time 0",
        "ip link set outside type bridge ageing_time 30000",
    ),
    "ethertype-filter": lambda site: _on_switch(site, 'iifname "x-*" ether type != { ip, ip6, arp } drop'),
    "broadcast-storm": lambda site: _program(site.backup, "storm", "eth0", UPSTREAMS["u2"], "172.16.0.99", 200),
    "uplink-full": lambda site: _policed(site, "oifname", _uplinks(site), _inbound(site)),
    "uplink-full-outbound": lambda site: _policed(site, "iifname", _uplinks(site), _outbound(site)),
    "uplink-flooded": lambda site: _policed(site, "oifname", _uplinks(site), _inbound(site, 1050)),
    "uplink-queue": lambda site: _queue(site, "x-g1", 300, _inbound(site, size_bytes=1000)),
    "upstream-link-full": lambda site: _policed(site, "iifname", ["x-u1"], _inbound(site)),
    "gateway-underlay-full": lambda site: _queue(site, "u-g1", 20, _outbound(site, 900)),
    "compute-underlay-full": lambda site: _queue(site, f"u-{OTHER_COMPUTE}", 20, _inbound(site, size_bytes=900)),
    "bfd-lost": lambda site: _on_switch(site, "oifname r-g1 udp dport 3784 drop"),
    "bfd-lost-outbound": lambda site: _on_switch(site, "iifname r-g1 udp dport 3784 drop"),
    "address-blocked": lambda site: _rules(
        site.upstream, "ip", "prerouting", f"ip saddr {ROUTERS['r1']} drop", f"ip daddr {ROUTERS['r1']} drop"
    ),
    "pings-ignored": lambda site: _upstream_drops(site, _PINGS),
    "neighbor-ignores-pings": lambda site: _upstream_drops(
        site, f"ip daddr {site.lab.spec.routed_links[0].neighbor} {_PINGS}"
    ),
    "pings-limited": lambda site: _upstream_drops(site, f"{_PINGS} limit rate over 2/second burst 1 packets"),
    "arp-ignored": lambda site: _arp_drops(site.upstream),
    "arp-limited": lambda site: _arp_drops(site.upstream, "limit rate over 3/second"),
    "large-frames-dropped": lambda site: _on_switch(site, "oifname x-u1 meta length > 1400 drop"),
    "learns-from-ip": _learns_from_ip,
    "vrrp-failover": _master_loses_its_link,
    "vrrp-failover-vmac": _master_loses_its_link,
    "former-master-answers": _former_master_answers,
    "upstream-reboot": _upstream_reboot,
    "ecmp-staggered": _ecmp_staggered,
    "ecmp-arp-ignored": lambda site: _arp_drops(site.backup),
    "compute-reboot": _compute_reboot,
    "compute-saturated": lambda site: _injected(CpuLoad(lab=site.lab, node=COMPUTE, processes=4)),
}
"""Each event lasts while its block is open."""
UNMEASURED: dict[str, tuple[str, ...]] = {
    "compute-reboot": ("r1/floating-ip",),
    **dict.fromkeys(("vrrp-failover", "vrrp-failover-vmac", "upstream-reboot"), ("r4/ecmp-",)),
}
"""Prefixes of the services whose own workload or ECMP next hop is down."""


def setting(site: Site, event: str) -> Block:
    """Return the block in which the site has what an event needs."""
    if event.startswith(_VRRP):
        return _vrrp_pair(site, has_vmac=event.endswith("-vmac"))
    return _one_core(site) if event.endswith("-one-core") else nullcontext()
