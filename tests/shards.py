"""Divides the tests into shards. scripts/test runs those of `CI`, and scripts/test-all those of `OTHERS`.

Every test is in exactly one shard, which tests/core/test_shards.py checks. Three things select it: its file, whether it
is a test of scripts/test, and whether it is marked `quiet`. A shard must take less than 25 minutes on two cores.
"""

from collections.abc import Set
from dataclasses import dataclass, replace

from tests.kernel import uml_kernel

from ovenbird.host.ipsec.checks import PACKAGES as STRONGSWAN
from ovenbird_lab.drill.guarantees.ordinary import table as ordinary
from ovenbird_lab.drill.guarantees.table import HOSTS, UPLINKS

_PACEMAKER = ("corosync", "pacemaker", "pacemaker-cli-utils", "resource-agents")
CI_PACKAGES = ("prometheus", "chromium", "chromium-driver", "curl", *_PACEMAKER)
MACHINE_PACKAGES = ("debootstrap", "systemd-container")
HOST_PACKAGES = (*MACHINE_PACKAGES, "openipmi", "haproxy", "lintian", "dnsmasq-base", "curl", "gnupg")
REFERENCE_OVN = "25.03"
"""The release of Debian 13, which new users install."""
_CHEAP = ("tests/core/", "tests/ovsdb/", "tests/interfaces/", "tests/daemons/")
"""Their tests are in scripts/test unless they are marked `long`. All others need the mark `ci`."""
_SERVERS = ("tests/daemons/databases/",)


@dataclass(frozen=True, kw_only=True)
class Shard:
    """Tests that one process runs."""

    name: str
    paths: tuple[str, ...]
    """Files, and folders with a final slash."""
    excluded: tuple[str, ...] = ()
    cases: tuple[str, ...] = ("",)
    """If given, a test's ID must contain one of these."""
    is_ci: bool = False
    is_quiet: bool = False
    """Whether it has the tests marked `quiet`, and therefore runs alone."""
    is_mostly_idle: bool = False
    """Whether it mostly waits for timers, so that it runs beside two others."""
    packages: tuple[str, ...] = CI_PACKAGES
    is_in_guest: bool = False
    """Whether it runs in the User-Mode Linux guest of tests/kernel, whose labs have the kernel datapath."""
    is_repetition: bool = False
    """Whether its tests belong to other shards, which run them on this host's datapath."""

    ovn: str = ""
    """The release of OVN, if not this host's."""

    @property
    def selector(self) -> str:
        return self.name.partition("@")[0]

    def on(self, ovn: str | None) -> Shard:
        """Return the shard that repeats this one with another release."""
        packages = (*self.packages, *MACHINE_PACKAGES)
        return (
            replace(self, name=f"{self.selector}@{ovn}", ovn=ovn, packages=packages, is_repetition=True)
            if ovn
            else self
        )

    def contains(self, test_id: str, marks: Set[str]) -> bool:
        is_selected = test_id.startswith(self.paths) and any(case in test_id for case in self.cases)
        is_selected = is_selected and not test_id.startswith(self.excluded)
        if self.is_repetition:
            return is_selected and ("quiet" in marks) == self.is_quiet
        is_ci = "long" not in marks if test_id.startswith(_CHEAP) else "ci" in marks
        return is_selected and (is_ci, "quiet" in marks) == (self.is_ci, self.is_quiet)


def _files(folder: str, names: str) -> tuple[str, ...]:
    """Return the paths of test files. `gateways/bgp` stands for `gateways/test_bgp.py`."""
    parts = (name.rpartition("/") for name in names.split())
    return tuple(f"tests/{folder}/{topic}{slash}test_{name}.py" for topic, slash, name in parts)


def _hosts(name: str, files: str, *cases: str) -> Shard:
    return Shard(name=f"hosts-{name}", paths=_files("hosts", files), cases=cases or ("",), packages=HOST_PACKAGES)


def _kernel(name: str, paths: tuple[str, ...], *cases: str) -> Shard:
    where = {"packages": uml_kernel.PACKAGES, "is_in_guest": True, "is_repetition": True}
    return Shard(name=f"kernel-{name}", paths=paths, cases=cases or ("",), **where)


_FEATURES = _files(
    "lab/cluster",
    "gateways/address_conflicts gateways/announcements gateways/failover gateways/gateway_modes"
    " gateways/gateway_traffic hosts/host_filter hosts/switch_restart networks/dns networks/dns_boundary"
    " networks/external_networks networks/fragments networks/ipv6 networks/outgoing_nat networks/path_mtu"
    " networks/routed_prefixes status/connectivity status/trace workloads/conntrack workloads/guests"
    " workloads/load_balancer_targets workloads/migration workloads/ports workloads/qos workloads/rule_protocols"
    " workloads/connect networks/layouts workloads/implicit_rules workloads/security_groups workloads/virtual_ips",
)
_CLUSTER = _files(
    "lab/cluster",
    "hosts/api_contract hosts/central hosts/encryption hosts/operations hosts/pause hosts/shutdown hosts/upgrade"
    " hosts/users networks/floods networks/provider_networks networks/routers networks/tunnels networks/vlans"
    " status/bundle status/check status/monitoring status/status workloads/workloads workloads/workloads_running"
    " workloads/inspection",
)
_FAILOVER = _files(
    "lab/cluster",
    "gateways/evidence gateways/gateway_drain gateways/gateway_health gateways/gateway_partition"
    " gateways/gateway_return gateways/outside_changes gateways/traffic_without_sb status/drills"
    " gateways/stranded_hosts",
)
_GATEWAYS = _files(
    "lab",
    "gateways/replication databases/outage workloads/first_packet gateways/foreign_routers gateways/four"
    " gateways/pair workloads/load_balancers workloads/internal_load_balancers gateways/bgp status/status",
)
_TAKEOVER = _files("lab", "gateways/takeover gateways/takeover_of_three")
_FORWARDING = _files("lab/cluster", "gateways/gateway_forwarding")
_MEMBERSHIP = _files("lab", "hosts/join")
_SCALE = _files("lab", "hosts/many hosts/uninvolved")
_FOREIGN = _files("lab", "gateways/foreign_drain gateways/other_systems databases/backup")
_RECOVERY = _files(
    "lab", "hosts/removal_and_replacement databases/raft_members databases/raft_recovery databases/early_election"
)
_CERTIFICATES = _files("lab", "access/certificates access/encryption access/ca_rotation")
_DATABASES = _files(
    "lab", "access/clients databases/conversion hosts/upgrade databases/pacemaker databases/outdated_copy"
)
_ACKNOWLEDGED = _files("lab", "access/secrets databases/acknowledged")
_REPAIRS = _files(
    "lab", "cluster/status/causes cluster/hosts/internals cluster/hosts/repairs databases/repairs hosts/failing_tasks"
)
_LABS = _files(
    "lab",
    "hosts/agent hosts/cluster_file drill/faults drill/faults_daemons lab/faults lab/command lab/join lab/lifecycle"
    " lab/members lab/nodes hosts/one_card lab/outside drill/probe lab/bgp drill/soak gateways/uplink_listener"
    " lab/volume",
)
_DRIFT, _EXHAUSTION = _files("lab", "drift/drift"), _files("lab", "drift/exhaustion")
_DIFFERENTIAL = ("tests/lab/differential/",)
_IPSEC = ("tests/kernel/ipsec/",)
_GUARANTEES = _files("lab", "drill/guarantees")
_IDLE = _files("lab", "gateways/idle")
_DRILLS = _files("lab", "drill/catalogue")
_QUIET = ("tests/lab/cluster/", *_files("lab", "drill/drills drill/live drill/observed"))
_FILTERING = (
    "networks/fragments workloads/conntrack workloads/load_balancer_targets workloads/qos"
    " workloads/rule_protocols workloads/security_groups"
)
_ROUTING = (
    "gateways/failover networks/ipv6 networks/outgoing_nat networks/provider_networks networks/routers networks/vlans"
)
"""Failovers come last, because a gateway that has just returned keeps the guest busy."""
_ROUTING_CASES = """
    test_failover.py snat floating_ip_translates distributed_floating_ip_leaves distributed_address load_balancer
    tagged mtu oversized full_size chassis_mac outbound_traffic pinged
"""
"""The tests of packets. Those of the control plane do not depend on the datapath."""
_WORKLOAD_CASES = "test_floods.py test_migration.py test_path_mtu.py physical_machine trunked"
_TIMED_BOOT = (
    "tests/lab/drill/test_guarantees.py::test_event_and_return_meet_their_expectation"
    "[bgp-dedicated-no-databases-power-loss]"
)
"""Its outage is a gateway's boot, which measures the CPU. tests/kernel/tests runs it with the exact clock."""
_LAYOUT = _files("hosts", "production_layout")
_LAYOUT_RECOVERY = (f"{_LAYOUT[0]}::test_recovery",)
_IDLE_SHARDS = tuple(
    Shard(name=f"idle-{hosts}", paths=_IDLE, cases=(f"-{hosts}]",), is_mostly_idle=True) for hosts in HOSTS
)
_ORDINARY = _files("lab", "drill/ordinary")
_ORDINARY_SHARDS = tuple(
    Shard(
        name=f"ordinary-{uplink}-{placement}{suffix}",
        paths=_ORDINARY,
        cases=tuple(
            f"[{uplink}-{placement}-{event.name}]"
            for event in ordinary.EVENTS.values()
            if uplink in event.uplinks and event.is_congestion == bool(suffix)
        ),
        packages=(*CI_PACKAGES, "keepalived"),
    )
    for uplink in ordinary.UPLINKS
    for placement in ordinary.PLACEMENTS
    for suffix in ("", "-full")
)
INDEPENDENT = _files("hosts", "host_network_managers")
"""Their tests share no machine and wait for DHCP leases to expire, so several run at a time."""

CI = (
    Shard(name="ci-daemons", paths=("tests/daemons/", "tests/ovsdb/"), is_ci=True, is_mostly_idle=True),
    Shard(name="ci-guarantees", paths=_GUARANTEES + _ORDINARY, is_ci=True),
    Shard(name="ci-core", paths=("tests/core/",), is_ci=True),
    Shard(name="ci-interfaces", paths=("tests/interfaces/",), is_ci=True),
    Shard(
        name="ci-labs",
        paths=_GATEWAYS
        + _TAKEOVER
        + _FOREIGN
        + _MEMBERSHIP
        + _SCALE
        + _RECOVERY
        + _CERTIFICATES
        + _DATABASES
        + _ACKNOWLEDGED
        + _REPAIRS
        + _LABS,
        is_ci=True,
    ),
    Shard(name="ci-features", paths=_FEATURES + _DIFFERENTIAL + _DRIFT, is_ci=True),
    Shard(name="ci-cluster", paths=_CLUSTER + _FAILOVER + _FORWARDING, is_ci=True),
    Shard(name="ci-idle", paths=_IDLE, is_ci=True, ovn=REFERENCE_OVN),
    Shard(name="ci-drill", paths=_QUIET, is_ci=True, is_quiet=True),
)
"""Long parts start first, so that both processes end together."""
OTHERS = (
    Shard(name="long", paths=_CHEAP, excluded=_SERVERS),
    Shard(name="long-databases", paths=_SERVERS),
    Shard(name="lab-features", paths=_FEATURES),
    Shard(name="lab-cluster", paths=_CLUSTER),
    Shard(name="lab-failover", paths=_FAILOVER),
    Shard(name="lab-forwarding", paths=_FORWARDING),
    Shard(name="lab-gateways", paths=_GATEWAYS),
    Shard(name="lab-takeover", paths=_TAKEOVER),
    Shard(name="lab-foreign", paths=_FOREIGN),
    Shard(name="lab-membership", paths=_MEMBERSHIP),
    Shard(name="lab-scale", paths=_SCALE),
    Shard(name="lab-recovery", paths=_RECOVERY),
    Shard(name="lab-certificates", paths=_CERTIFICATES),
    Shard(name="lab-databases", paths=_DATABASES),
    Shard(name="lab-acknowledged", paths=_ACKNOWLEDGED),
    Shard(name="lab-faults", paths=_LABS),
    Shard(name="lab-repairs", paths=_REPAIRS),
    Shard(name="lab-problems", paths=_files("lab/cluster", "status/one_problem")),
    Shard(
        name="lab-active-active",
        paths=_files("lab", "gateways/active_active gateways/active_active_edits gateways/active_active_upgrade"),
    ),
    *(Shard(name=f"guarantees-{uplink}", paths=_GUARANTEES, cases=(f"[{uplink}-",)) for uplink in UPLINKS),
    *_IDLE_SHARDS,
    *_ORDINARY_SHARDS,
    Shard(name="lab-site", paths=_files("lab/site", "networks bonds")),
    Shard(name="lab-site-balancers", paths=_files("lab/site", "unreachable_targets")),
    Shard(name="lab-site-changes", paths=_files("lab/site", "change corosync zones")),
    Shard(name="lab-site-missed-changes", paths=_files("lab/site", "missed_changes")),
    Shard(name="lab-site-reflection", paths=_files("lab/site", "reflection")),
    replace(_kernel("", _files("lab/site", "bonds")), name="lab-site-kernel-bonds"),
    replace(_kernel("", _files("lab/site", "change"), "one_by_one"), name="lab-site-kernel"),
    Shard(name="lab-exhaustion", paths=_EXHAUSTION + _files("lab", "drift/scans")),
    Shard(name="drift-databases", paths=_DRIFT, cases=("bound]", "[switch")),
    Shard(name="drift-hosts", paths=_DRIFT, cases=("[flows", "[links", "[files")),
    Shard(name="soak-regressions", paths=_files("lab", "drill/soak_regressions")),
    Shard(name="idle-connections", paths=_files("lab", "drill/replication")),
    Shard(name="differential", paths=_DIFFERENTIAL),
    Shard(name="alerts-gateways", paths=("tests/alerts/",), cases=("[gateways-",)),
    Shard(name="alerts-databases", paths=("tests/alerts/",), cases=("[databases-",)),
    _hosts("debian12", "package package_contents", "[bookworm"),
    _hosts("debian13", "package package_contents", "[trixie", "lintian"),
    _hosts("26.03", "package", "[unstable"),
    _hosts("debian13-labs", "debian13"),
    replace(_hosts("debian13-demo", "debian13"), is_quiet=True),
    _hosts("install", "fencing_packages other_systems pacemaker_commands package_upgrade take_over wheel"),
    replace(_hosts("upgrade", "upgrade", "[bookworm"), is_quiet=True),
    replace(_hosts("upgrade-26.03", "upgrade", "[trixie"), is_quiet=True),
    Shard(name="lab-site-machines", paths=_LAYOUT, excluded=_LAYOUT_RECOVERY, packages=HOST_PACKAGES + CI_PACKAGES),
    replace(_hosts("", "production_layout", "::test_recovery"), name="lab-site-recovery"),
    _hosts("manual", "manual"),
    _hosts("tutorial", "tutorial"),
    _hosts("release", "release"),
    _hosts("ansible", "ansible"),
    _hosts("access", "access debian_service machine priority"),
    _hosts("recovery", "databases reset"),
    _hosts("network", "host_network_address host_network_boot"),
    _hosts("ipsec", "ipsec"),
    _hosts("firewall", "host_network_firewall"),
    replace(_hosts("ifupdown", "host_network_managers", "[ifupdown"), is_mostly_idle=True),
    replace(_hosts("network-managers", "host_network_managers", "[networkd", "[netplan", "[nm-"), is_mostly_idle=True),
    _hosts("active-backup", "two_hosts"),
    _hosts("active-backup-upgrade", "two_hosts_upgrade"),
    _hosts("fencing", "conversion fencing"),
    _hosts("witness", "pacemaker two_hosts_traffic"),
    replace(_hosts("failover-times", "failover_times", "without_witness", "planned_move"), is_quiet=True),
    replace(_hosts("takeover-times", "failover_times", "with_a_witness", "with_fencing"), is_quiet=True),
    _hosts("guests", "containers guests"),
    *(_hosts(engine, "engines", f"[{engine}") for engine in ("podman", "docker")),
    _hosts("adopt", "adoption", "built_by_hand", "loses_power", "keeps_traffic", "rollback_returns"),
    _hosts("adopt-killed", "adoption", "killed_at_any_step", "claims_no_router"),
    _hosts("neutron", "neutron"),
    _hosts("incus", "incus_ovn"),
    _hosts("adopt-neutron", "adoption_clouds", "[neutron"),
    _hosts("adopt-incus", "adoption_clouds", "[incus"),
    Shard(name="kernel", paths=("tests/kernel/",), excluded=_IPSEC, packages=uml_kernel.PACKAGES, is_in_guest=True),
    Shard(name="kernel-ipsec", paths=_IPSEC, packages=(*uml_kernel.PACKAGES, *STRONGSWAN), is_in_guest=True),
    _kernel("balancers", _files("lab", "workloads/internal_load_balancers")),
    _kernel("replication", _files("lab", "gateways/replication gateways/active_active gateways/active_active_edits")),
    _kernel("filtering", _files("lab/cluster", _FILTERING)),
    _kernel("routing", _files("lab/cluster", _ROUTING), *_ROUTING_CASES.split()),
    _kernel("forwarding", _FORWARDING, "[cut", "[flows", "[uplink]", "[underlay", "yields"),
    replace(_kernel("bgp", _GUARANTEES, "[bgp-dedicated"), excluded=(_TIMED_BOOT,)),
    *(_kernel(f"ordinary-{placement}", _ORDINARY, f"[bgp-{placement}-") for placement in ordinary.PLACEMENTS),
    _kernel("containers", _files("lab/cluster", "workloads/connect networks/layouts")),
    _kernel("limits", _EXHAUSTION, "untouched", "limit"),
    _kernel("neighbors", _files("lab/cluster", "gateways/traffic_without_sb"), "neighbors"),
    _kernel(
        "workloads",
        _files("lab/cluster", "networks/floods networks/path_mtu networks/vlans workloads/migration"),
        *_WORKLOAD_CASES.split(),
    ),
    Shard(name="quiet", paths=_QUIET, is_quiet=True),
    Shard(name="drills-gateways", paths=_DRILLS, cases=("[gateways-",), is_quiet=True),
    Shard(name="drills-forwarding", paths=_DRILLS, cases=("[forwarding-",), is_quiet=True),
    Shard(name="drills-control", paths=_DRILLS, cases=("[control-",), is_quiet=True),
    # The limits need Raft's pre-vote. Without it, a returning member causes any number of elections.
    Shard(
        name="drills-members",
        paths=_DRILLS,
        cases=("[members-",),
        is_quiet=True,
        packages=(*CI_PACKAGES, *MACHINE_PACKAGES),
        ovn=REFERENCE_OVN,
    ),
    Shard(name="large-repairs", paths=_files("lab", "drift/large_repairs"), is_quiet=True),
    Shard(name="large-drain", paths=_files("lab", "gateways/large_drain"), is_quiet=True),
    Shard(name="large-databases", paths=_files("lab", "databases/large"), is_quiet=True),
    Shard(name="steady", paths=_files("lab", "status/steady"), is_quiet=True),
)
_MAIN_DRILLS = "gateway-power-off] gateway-drain] gateway-uplink-cut] central-off-gateway-crash] gateway-return]"
_INTERNALS = """
    test_internals.py test_a_drain_moves_the_route only_while_its_guest_runs new_neighbors_are_learned
    restart_of_ovn_controller test_dns_boundary.py untouched test_connection_limit
"""
_FOR_RELEASES = (
    Shard(name="drills-main", paths=_DRILLS, cases=(*_MAIN_DRILLS.split(),), is_quiet=True, is_repetition=True),
    Shard(name="lab-internals", paths=("tests/lab/",), cases=(*_INTERNALS.split(),), is_repetition=True),
    _kernel("failover", _files("lab", "gateways/replication"), "survive_a_power_loss", "handover_before"),
)
"""What depends most on the release, and runs only with the newer ones."""
_WITH_DAEMONS = [shard for shard in CI if shard.name in ("ci-daemons", "ci-labs", "ci-features", "ci-cluster")]
OTHERS += tuple(shard.on(ovn) for ovn in ("26.03", "26.09") for shard in (*_WITH_DAEMONS, *_FOR_RELEASES[:2]))
OTHERS += (_FOR_RELEASES[2].on("26.03"),)
_ON_REFERENCE = ("lab-gateways", "lab-takeover", "lab-forwarding", "lab-failover", "lab-features", "idle-", "ordinary-")
OTHERS += tuple(shard.on(REFERENCE_OVN) for shard in OTHERS if shard.name.startswith(_ON_REFERENCE))
BY_NAME = {shard.name: shard for shard in (*CI, *OTHERS, *_FOR_RELEASES)}


def containing(test_id: str, marks: Set[str]) -> list[str]:
    """Return the names of the shards that a test is in, apart from those that repeat it."""
    return [shard.name for shard in BY_NAME.values() if not shard.is_repetition and shard.contains(test_id, marks)]
