"""Every rule that can make the status DEGRADED or DOWN, with its meaning, impact and remedy.

`python -m tools.health_reference` writes the tables of docs/reference/health.md from this module. A remedy is the step
that `status` shows if a reason has none of its own, and `{subject}` in it is the reason's subject.
"""

from enum import StrEnum
from typing import Self

_UNSEEN = "A fault there would go unnoticed."
_NO_REPAIR = "The host may not follow changes or repair itself."
_HOST_OFF = "The host's workloads may have no network, and its routers move away."
_NO_CHANGES = "Changes do not reach the hosts. Existing traffic continues."
_HOST_STALE = "The host does not follow changes. Its existing traffic continues."
_LESS_MARGIN = "One more failure may interrupt traffic or block changes."
_BLOCKED = "Changes are blocked. Existing traffic continues."
_NO_EXTERNAL = "The router has no external traffic."
_AVOIDED = "Routers avoid the gateway, if they have a healthier one."
_PHYSICAL = "Workloads on the host do not reach that physical network."
_PAIR = "Workloads on the two hosts do not reach each other."
_WORKLOAD = "The workload has no network."
_SPLIT = "Changes may be lost, and hosts may follow different states."
_BRIEF = "None, if it ends within seconds."
_NEW_FAIL = "New connections may fail."
_REJECTED = "Other hosts reject its connections, so it does not follow changes."
_CLIENT = "The client cannot read or change NB and SB."
_LARGE = "Large packets are lost."
_JOURNAL = "On {subject}, look for the first error in `journalctl -u ovenbird`"
_CENTRAL_JOURNAL = "On the affected central host, look for the first error in `journalctl -u ovenbird`"
_MEMBERS = (
    "Check that the central hosts are up and reach each other; `ovenbird db members` shows how many more can fail"
)
_GATEWAYS = (
    "Check the power, the uplinks and the tunnels of its gateways; `ovenbird gateway list` shows the state of each"
)
_UPLINK = "Check the uplink's cable, its switch port and VLANs, and the upstream router"
_TUNNEL = (
    "Check the links and firewalls between the hosts, which must pass UDP port 6081; `ovenbird check` finds wrong "
    "settings"
)
_CERT = "Check the host's clock and its certificate; `ovenbird cert list` has the details"
_GUEST = "Check the guest's interface and host; `ovenbird port list` has the details"
_TARGETS = "Check the hosts and ports of its targets; `ovenbird describe lb NAME` lists them"
_PACEMAKER = "Check Corosync and Pacemaker on the central hosts with `crm_mon -1`"
_IPSEC = "On {subject}, look for the first error in `journalctl -u ovenbird-charon -u ovenbird`"
_RECOVER = "Make no changes, and follow `ovenbird docs disaster-recovery`"
_MTU = "Check that every NIC and switch port between the hosts has at least the cluster's `underlay_mtu`"
_CLIENT_STEPS = "Check the client's addresses and certificate; `ovenbird client list` says what it needs"
_POWER = "Check the host's power and network"
_LIMITS = "Find the workloads that use them; see `ovenbird docs shared-resources`"


class Rule(StrEnum):
    """A health rule. Its value is its name in the API and in the metrics."""

    meaning: str
    """In Markdown, with links relative to the reference page."""
    impact: str
    remedy: str

    def __new__(cls, name: str, meaning: str = "", impact: str = "", remedy: str = "") -> Self:
        """Create a member."""
        rule = str.__new__(cls, name)
        rule._value_, rule.meaning, rule.impact, rule.remedy = name, meaning, impact, remedy
        return rule

    AGENT_TASK_FAILED = ("agent.task_failed", "A task of the host's agent keeps failing.", _NO_REPAIR, _JOURNAL)
    AGENT_TASK_STUCK = ("agent.task_stuck", "A task of the agent is stuck.", _NO_REPAIR, _JOURNAL)
    AGENT_REPAIR_WITHHELD = (
        "agent.repair_withheld",
        "The agent [withholds the restart of a daemon](repairs.md#withheld-repairs), or has given up.",
        _NO_REPAIR,
        _JOURNAL,
    )
    AGENT_WITHHOLDS = (
        "agent.withholds",
        "The agent has stopped a daemon or does not start it: its disk is full, its start fails, it waits for other "
        "hosts, or the cluster is paused. The agent's reason replaces the advice for the missing daemon. While the "
        "Ovenbird database is down, only that host's own status shows it.",
        _NO_REPAIR,
        _JOURNAL,
    )
    HOST_OVERLOADED = (
        "host.overloaded",
        "Database members did not respond, but the host that computed the status was overloaded itself: its timers "
        "ran at least 0.5 s late. The members may be healthy, so the status advises no restart.",
        _UNSEEN,
        "Check the CPU, memory and disk load of {subject}",
    )
    HOST_UNKNOWN = (
        "host.unknown",
        "A required measurement is missing: a daemon does not respond, or the flows or an uplink cannot be checked.",
        _UNSEEN,
        _JOURNAL,
    )
    HOST_NO_FLOWS = (
        "host.no_flows",
        "br-int has lost OVN's flows, or has not received them for 10 s.",
        _HOST_OFF,
        _JOURNAL,
    )
    HOST_MOVE_GIVEN_UP = (
        "host.move_given_up",
        "The addresses of an interface could not be moved to its bridge, so it was not added as a port ([host "
        "network](../how-to/host-network.md)).",
        _PHYSICAL,
        _JOURNAL,
    )
    HOST_BOND = (
        "host.bond",
        "A bond below an uplink or a host's address has a member down.",
        _LESS_MARGIN,
        "Check the cable and the switch port of the bond's member",
    )
    HOST_MANAGEMENT_NETWORK = (
        "host.management_network",
        "A host answers on the tunnel network, but not on the management network.",
        _HOST_STALE,
        "Check the cables, switch ports and addresses of the management network",
    )
    HOST_TUNNEL_NETWORK = (
        "host.tunnel_network",
        "A host's agent reports, but the host lacks its tunnel address, or no peer reaches that address.",
        _HOST_OFF,
        "Check the host's tunnel address, and the cables and switch ports of that network",
    )
    HOST_UPLINK = (
        "host.uplink",
        "The uplink of a host that is not a gateway is missing, has no carrier, or is not in its bridge.",
        _PHYSICAL,
        _UPLINK,
    )
    HOST_NO_UPSTREAM = (
        "host.no_upstream",
        "A compute host with distributed floating IPs cannot reach the upstream router, although a gateway can. It "
        "probes every 5 s.",
        _PHYSICAL,
        _UPLINK,
    )
    HOST_VLAN_MISSING = (
        "host.vlan_missing",
        "A host has heard no other host on the VLAN of a [VLAN network](../how-to/vlan-mtu.md#verification) for 25 s.",
        _PHYSICAL,
        _UPLINK,
    )
    HOST_SWITCH_SETTING = (
        "host.switch_setting",
        "A bridge's `protocols` make the agent's OpenFlow version negotiation fail, or Open vSwitch's `SSL` table has"
        " other keys than the host's.",
        _HOST_OFF,
        _JOURNAL,
    )
    HOST_SWITCH_LIMIT = (
        "host.switch_limit",
        "Open vSwitch has dropped packets at one of its [fixed limits](../how-to/networks.md#size-limits) in the last"
        " two minutes.",
        "Some packets are dropped.",
        "Check the size of its networks; see `ovenbird docs networks#size-limits`",
    )
    HOST_CONNTRACK_FULL = (
        "host.conntrack_full",
        "The [conntrack table](../how-to/shared-resources.md) is 90 % full.",
        _NEW_FAIL,
        _LIMITS,
    )
    HOST_SNAT_PORTS = (
        "host.snat_ports",
        "A router uses 90 % of its SNAT ports for one destination.",
        _NEW_FAIL,
        _LIMITS,
    )
    HOST_FEATURE_OFF = (
        "host.feature_off",
        "The agent has switched a feature off, because [OVN's internals](../requirements.md#newer-releases) differ "
        "from what that feature relies on.",
        "The feature is missing on that host.",
        "Check that this version supports the host's OVN; see `ovenbird docs requirements`",
    )
    HOST_SHUTTING_DOWN = (
        "host.shutting_down",
        "A host has begun a clean shutdown or reboot. Once its last report is 15 s old, it counts as down.",
        _HOST_OFF,
        "Check that the host comes back after its shutdown",
    )
    HOST_JOINING = (
        "host.joining",
        "A host was added, and the agent that reports the status has not loaded the new configuration yet. This takes"
        " a few seconds.",
        _BRIEF,
        _CENTRAL_JOURNAL,
    )
    HOST_TOO_OLD = (
        "host.too_old",
        "A host runs a build from before Ovenbird 0.2.0.",
        _NO_REPAIR,
        "Upgrade Ovenbird on {subject}; see `ovenbird docs upgrade`",
    )
    HOST_DUPLICATE = (
        "host.duplicate",
        "Two machines are writing the reports of one host: one is a [copy](../how-to/reset-host.md) of the other.",
        "Both machines claim the host's workloads and routers.",
        "Find the copy, and run `ovenbird host reset` on it",
    )
    HOST_SECOND_CLUSTER = (
        "host.second_cluster",
        "A removed central host is serving databases with this cluster's CA, outside this cluster (split brain).",
        _SPLIT,
        "Find the removed host, and run `ovenbird host reset` on it",
    )
    HOST_CERTIFICATE_REJECTED = (
        "host.certificate_rejected",
        "The host is reachable, and its certificate has expired or is from another CA. A central host that does not "
        "trust the CA of the hosts that serve the databases reports this about itself.",
        _REJECTED,
        _CERT,
    )
    CHASSIS_DEAD = ("chassis.dead", "Most of its BFD peers see the host down.", _HOST_OFF, _POWER)
    CHASSIS_AGENT_SILENT = (
        "chassis.agent_silent",
        "Its agent has not reported for 15 s, although the heartbeats of other agents arrived during that time. The "
        "daemons may still run.",
        _NO_REPAIR,
        _JOURNAL,
    )
    CHASSIS_AGENT_UNKNOWN = (
        "chassis.agent_unknown",
        "Its agent has never reported, or the Ovenbird database cannot be read, or that database has been back for "
        "less than 15 s.",
        _UNSEEN,
        _JOURNAL,
    )
    CHASSIS_DAEMON_DEAD = ("chassis.daemon_dead", "A daemon is not running.", _HOST_OFF, _JOURNAL)
    CHASSIS_DISCONNECTED = (
        "chassis.disconnected",
        "ovn-controller is not connected to SB.",
        _HOST_STALE,
        "On {subject}, check the load and the connection to SB, and read ovn-controller.log",
    )
    CHASSIS_LAGGING = (
        "chassis.lagging",
        "ovn-controller has not confirmed a change within 10 s; while changes keep arriving, detection takes 15 s or "
        "more.",
        _HOST_STALE,
        "On {subject}, check the load and the connection to SB, and read ovn-controller.log",
    )
    CHASSIS_UNREGISTERED = ("chassis.unregistered", "The host has no Chassis record in SB.", _HOST_OFF, _JOURNAL)
    CHASSIS_UNDECLARED = (
        "chassis.undeclared",
        "SB has a chassis that is not a host of the cluster.",
        "It may claim ports and routers, or block a host's tunnel address.",
        "Check whether that machine still runs OVN, and add or delete its chassis",
    )
    CHASSIS_UNKNOWN = ("chassis.unknown", "SB cannot be read.", _UNSEEN, _MEMBERS)
    CERTIFICATE_UNUSABLE = ("certificate.unusable", "The host's key or certificate cannot be used.", _REJECTED, _CERT)
    CERTIFICATE_ENDED = ("certificate.ended", "Its certificate has expired.", _REJECTED, _CERT)
    CERTIFICATE_ENDING = (
        "certificate.ending",
        "Its certificate expires soon, and automatic renewal has failed.",
        "The host will be rejected when its certificate expires.",
        _CERT,
    )
    CERTIFICATE_OTHER_HOST = ("certificate.other_host", "It has another host's certificate.", _REJECTED, _CERT)
    GATEWAY_BAD = (
        "gateway.bad",
        "A gateway's uplink, bridge, next hop or daemon has failed ([gateway failover](../explanation/failover.md)).",
        _AVOIDED,
        "Check what has failed: for an uplink or a next hop, the cable, the switch port and the upstream router. "
        "`ovenbird gateway list` shows each check",
    )
    GATEWAY_UNKNOWN = (
        "gateway.unknown",
        "A next hop that a router uses has not replied to any gateway yet, or cannot be probed. Or BFD keeps ending "
        "the BGP session of a gateway.",
        _UNSEEN,
        _UPLINK,
    )
    GATEWAY_LOSS = (
        "gateway.loss",
        "A gateway [loses packets](../explanation/failover.md#packet-loss) on its tunnels or its uplink.",
        _AVOIDED,
        "Check the gateway's cables, and the load, errors and MTU of its switch ports",
    )
    GATEWAY_NO_FORWARDING = (
        "gateway.no_forwarding",
        "A gateway's [IP probes](../explanation/ip-probes.md) fail, and those of another one pass.",
        _AVOIDED,
        "Check the gateway's firewall, and the filters of its switch ports",
    )
    NETWORK_NO_REPLY = (
        "network.no_reply",
        "The target of an external network's IP probes has stopped replying, and no other packet arrives.",
        "Its routers may have no external traffic.",
        "Check the upstream router, and the firewalls of the gateways",
    )
    GATEWAY_YIELDED = (
        "gateway.yielded",
        "A gateway keeps BFD down, because its uplink failed [without a "
        "controller](../explanation/databases-down.md#yielding).",
        _AVOIDED,
        _UPLINK,
    )
    GATEWAY_HELD_DOWN = (
        "gateway.held_down",
        "A gateway has recovered and is in hold-down.",
        _AVOIDED,
        "Check its links if the failure repeats; `ovenbird gateway list` shows the cause",
    )
    GATEWAY_NEEDS_CENTRAL = (
        "gateway.needs_central",
        "A gateway could not take over while the central hosts are down.",
        _LESS_MARGIN,
        "On {subject}, read the logs of ovnsb_relay and of the agent",
    )
    GATEWAY_ON_COPY = (
        "gateway.on_copy",
        "A gateway is using its local replica of SB, because it cannot reach any member or its only BFD peer has "
        "failed.",
        _HOST_STALE,
        "Check the gateway's network to the central hosts; `ovenbird gateway list` shows its state",
    )
    GATEWAY_APART = (
        "gateway.apart",
        "Two gateways are partitioned from each other, or one of only two is down.",
        _LESS_MARGIN,
        _TUNNEL,
    )
    GATEWAY_NOT_LEARNT = (
        "gateway.not_learnt",
        "The upstream switch has not learned that an address moved to this gateway.",
        "Inbound packets to that address are lost.",
        "Look up its MAC address in the tables of the upstream switches",
    )
    BFD_DOWN = ("bfd.down", "A BFD session that a router's failover depends on is down.", _LESS_MARGIN, _TUNNEL)
    BFD_UNKNOWN = ("bfd.unknown", "Neither end reports that session.", _UNSEEN, _MEMBERS)
    ROUTER_NO_GATEWAY = (
        "router.no_gateway",
        "A router has no live active gateway. DOWN if no router has a gateway that forwards.",
        _NO_EXTERNAL,
        _GATEWAYS,
    )
    ROUTER_NOT_FORWARDING = (
        "router.not_forwarding",
        "For 3 s, a router's active gateway has had no uplink, bridge, flows or next hop for it, or its IP probes "
        "have failed while those of another gateway pass. DOWN if no router has a gateway that forwards.",
        _NO_EXTERNAL,
        _UPLINK,
    )
    ROUTER_UNKNOWN = ("router.unknown", "Its active gateway cannot be read from SB.", _UNSEEN, _MEMBERS)
    ROUTER_MOVED = (
        "router.moved",
        "It is not on its highest-priority gateway.",
        "The routers are spread unevenly.",
        _GATEWAYS,
    )
    ROUTER_LAST_GATEWAY = (
        "router.last_gateway",
        "All standby gateways of a declared or [managed foreign](../how-to/foreign-routers.md) router are down.",
        _LESS_MARGIN,
        _GATEWAYS,
    )
    ROUTER_DRAINED_STANDBY = (
        "router.drained_standby",
        "All standby gateways of such a router are drained.",
        _LESS_MARGIN,
        "Check whether the maintenance is finished, and undrain the gateway",
    )
    TUNNEL_DOWN = (
        "tunnel.down",
        "A Geneve tunnel in use passes no probes while both hosts are up ([tunnel "
        "checks](../explanation/tunnel-checks.md)).",
        _PAIR,
        _TUNNEL,
    )
    TUNNEL_MTU = ("tunnel.mtu", "Small probes pass, and those of the full MTU do not.", _LARGE, _MTU)
    TUNNEL_NIC_MTU = (
        "tunnel.nic_mtu",
        "A host's underlay interface has a smaller MTU than `underlay_mtu`.",
        _LARGE,
        _MTU,
    )
    TUNNEL_NO_KEYS = (
        "tunnel.no_keys",
        "Two hosts that are up have no keys for their [encrypted tunnel](../how-to/encrypt-tunnels.md).",
        _PAIR,
        _IPSEC,
    )
    HOST_IPSEC = (
        "host.ipsec",
        "A host cannot negotiate or replace IPsec keys. Its existing keys forward for up to a day.",
        "Its tunnels stop when their keys expire.",
        _IPSEC,
    )
    HOST_IPSEC_OFFLOAD = (
        "host.ipsec_offload",
        "A host has `hw-offload` in Open vSwitch, so its NIC may bypass the encryption.",
        "Tunnel packets may leave in plaintext.",
        "On {subject}, turn off `hw-offload` in Open vSwitch",
    )
    HOST_IPSEC_STAGE = (
        "host.ipsec_stage",
        "An operation was ended by force, and has left `ipsec` between `off` and `on`.",
        "Some tunnels may be unencrypted.",
        "Run `ovenbird ipsec enable` or `ovenbird ipsec disable` again",
    )
    TUNNEL_UNKNOWN = ("tunnel.unknown", "A host cannot probe its tunnels.", _UNSEEN, _JOURNAL)
    ADDRESS_CONFLICT = (
        "address.conflict",
        "Another machine is using an external address ([address conflicts](../troubleshooting/address-conflicts.md)).",
        "Inbound packets may go to the other machine.",
        "Look up the other MAC address in the switches, and give that machine another address",
    )
    ADDRESS_DUPLICATE_GATEWAY = (
        "address.duplicate_gateway",
        "A second gateway is active for a router.",
        "Some of the router's packets are lost.",
        _TUNNEL,
    )
    ADDRESS_UNCHECKED = ("address.unchecked", "A gateway cannot probe its external addresses.", _UNSEEN, _JOURNAL)
    WORKLOAD_UNBOUND = (
        "workload.unbound",
        "A guest has been plugged in for 15 s, and its port is not bound or not up "
        "([workloads](../how-to/workloads.md)).",
        _WORKLOAD,
        _GUEST,
    )
    WORKLOAD_CONTESTED = ("workload.contested", "Guests on two hosts claim one port.", _WORKLOAD, _GUEST)
    WORKLOAD_WRONG_HOST = (
        "workload.wrong_host",
        "A guest runs on a host that the port's `hosts` exclude.",
        _WORKLOAD,
        _GUEST,
    )
    WORKLOAD_NOT_ACTIVATED = (
        "workload.not_activated",
        "A guest started on the second of the port's `hosts` instead of migrating there.",
        _WORKLOAD,
        _GUEST,
    )
    WORKLOAD_NO_UPLINK = ("workload.no_uplink", "A workload's host lacks an uplink that it needs.", _WORKLOAD, _GUEST)
    WORKLOAD_PORT_DELETED = ("workload.port_deleted", "The port of a running guest was deleted.", _WORKLOAD, _GUEST)
    WORKLOAD_ATTACH_FAILED = (
        "workload.attach_failed",
        "An attachment has been failing for 15 s. A missing interface does not count.",
        _WORKLOAD,
        _GUEST,
    )
    WORKLOAD_HOST_DOWN = (
        "workload.host_down",
        "A host with workloads or foreign gateway ports is down, unreachable or not reporting.",
        "Its workloads may have no network.",
        _POWER,
    )
    WORKLOAD_UNKNOWN = ("workload.unknown", "SB has been unreadable for 15 s.", _UNSEEN, _MEMBERS)
    FOREIGN_ROUTER_NO_GATEWAY = (
        "foreign_router.no_gateway",
        "No chassis has claimed the gateway port of a foreign router (one that another system created) for 15 s.",
        _NO_EXTERNAL,
        _GATEWAYS,
    )
    FOREIGN_ROUTER_BAD_GATEWAY = (
        "foreign_router.bad_gateway",
        "Such a port is on a gateway whose uplink has failed or is missing.",
        _NO_EXTERNAL,
        _UPLINK,
    )
    FOREIGN_ROUTER_DISPUTED = (
        "foreign_router.disputed",
        "A [managed foreign router](../how-to/foreign-routers.md) or its external ports should move, but the owner "
        "keeps overwriting the priorities.",
        _NO_EXTERNAL,
        _GATEWAYS,
    )
    LOAD_BALANCER_NO_TARGET = (
        "load_balancer.no_target",
        "A listener has no live target, and at least one was lost through a host, tunnel or port failure.",
        "The listener serves no connections.",
        _TARGETS,
    )
    LOAD_BALANCER_TARGET_LOST = (
        "load_balancer.target_lost",
        "A target was lost in that way, and others remain.",
        "The other targets get its connections.",
        _TARGETS,
    )
    LOAD_BALANCER_IN_VLAN = (
        "load_balancer.in_vlan",
        "Its address is in a VLAN network, and this version of OVN cannot answer ARP for it there.",
        "Clients in that network do not reach it.",
        "Give the load balancer an address in another network",
    )
    LOAD_BALANCER_UNKNOWN = ("load_balancer.unknown", "A running target has no health check result.", _UNSEEN, _TARGETS)
    DATABASE_NO_QUORUM = ("database.no_quorum", "Too few members are up for quorum. DOWN.", _BLOCKED, _MEMBERS)
    DATABASE_CUT_OFF = (
        "database.cut_off",
        "Every member that responds is disconnected, and the others do not respond. DOWN.",
        _BLOCKED,
        _MEMBERS,
    )
    DATABASE_NO_LEADER = ("database.no_leader", "An election is in progress.", _BLOCKED, _MEMBERS)
    DATABASE_TWO_LEADERS = (
        "database.two_leaders",
        "Two members claim to be the leader, which is normal for one election timer.",
        _BRIEF,
        _MEMBERS,
    )
    DATABASE_TWO_CLUSTERS = (
        "database.two_clusters",
        "Members have different cluster IDs (split brain).",
        _SPLIT,
        _RECOVER,
    )
    DATABASE_TWO_MEMBERS = (
        "database.two_members",
        "There are two Raft members, so the failure of either loses the quorum.",
        _LESS_MARGIN,
        "Add a third central host with `ovenbird host add`",
    )
    DATABASE_MEMBER_MISSING = (
        "database.member_missing",
        "A member is stopped or disconnected.",
        _LESS_MARGIN,
        _MEMBERS,
    )
    DATABASE_MEMBER_UNKNOWN = ("database.member_unknown", "A member does not respond.", _LESS_MARGIN, _MEMBERS)
    DATABASE_MEMBER_GONE = (
        "database.member_gone",
        "The database still counts a former member of a host that lost its file.",
        _LESS_MARGIN,
        _MEMBERS,
    )
    DATABASE_MEMBER_UNDECLARED = (
        "database.member_undeclared",
        "It counts a member that is not a central host.",
        _LESS_MARGIN,
        _MEMBERS,
    )
    DATABASE_INCONSISTENT = (
        "database.inconsistent",
        "A member could not apply a change and rejects writes. DOWN if it is the leader.",
        "Changes are blocked if it is the leader.",
        _RECOVER,
    )
    DATABASE_DIVERGED = (
        "database.diverged",
        "A member has applied changes that the leader does not have, and is [kept "
        "stopped](../how-to/revert-host.md#outdated-and-diverged-members).",
        _LESS_MARGIN,
        "Check whether the host was reverted to a snapshot; see `ovenbird docs revert-host`",
    )
    DATABASE_OUTDATED = (
        "database.outdated",
        "A member's file is older than its last run, so it is kept stopped.",
        _LESS_MARGIN,
        "Check whether the host was reverted to a snapshot; see `ovenbird docs revert-host`",
    )
    DATABASE_DISK = (
        "database.disk",
        "A disk that holds databases is nearly full or too slow.",
        "Changes may be slow, and the member may stop.",
        "Check the free space and the latency of that disk with `df` and `iostat`",
    )
    DATABASE_DISK_STALLED = (
        "database.disk_stalled",
        "A write to such a disk has not completed for 10 s.",
        "Changes may be slow, and the member may stop.",
        "Check the free space and the latency of that disk with `df` and `iostat`",
    )
    NORTHD_NONE_ACTIVE = ("northd.none_active", "No ovn-northd is active. DOWN.", _NO_CHANGES, _CENTRAL_JOURNAL)
    NORTHD_TAKING_OVER = (
        "northd.taking_over",
        "No instance reports being active, but a standby may have taken over since its last report.",
        _BRIEF,
        _CENTRAL_JOURNAL,
    )
    NORTHD_UNKNOWN_ACTIVE = (
        "northd.unknown_active",
        "No instance is known to be active, and the state of some is unknown.",
        _UNSEEN,
        _CENTRAL_JOURNAL,
    )
    NORTHD_TWO_ACTIVE = (
        "northd.two_active",
        "Two instances are active, which is normal for a moment.",
        _BRIEF,
        _CENTRAL_JOURNAL,
    )
    NORTHD_MISSING = ("northd.missing", "An instance is stopped or paused.", _LESS_MARGIN, _CENTRAL_JOURNAL)
    NORTHD_UNKNOWN = (
        "northd.unknown",
        "The state of one instance is unknown, and another is active.",
        _UNSEEN,
        _CENTRAL_JOURNAL,
    )
    NORTHD_HANGS = ("northd.hangs", "An instance is running but not responding.", _LESS_MARGIN, _CENTRAL_JOURNAL)
    NORTHD_BEHIND = (
        "northd.behind",
        "Changes in NB have not reached SB for 15 s; longer for large networks and clusters.",
        _NO_CHANGES,
        _CENTRAL_JOURNAL,
    )
    CONTROLLER_NONE = (
        "controller.none",
        "No controller is active.",
        "Changes are not applied, and failovers that need the controller wait.",
        _CENTRAL_JOURNAL,
    )
    CONTROLLER_UNKNOWN = ("controller.unknown", "The active controller or NB cannot be read.", _UNSEEN, _MEMBERS)
    CONTROLLER_FENCE = ("controller.fence", "A controller is taking over.", _BRIEF, _CENTRAL_JOURNAL)
    CONTROLLER_SILENT = (
        "controller.silent",
        "No write to NB has been confirmed for 10 s.",
        "Changes are not applied, and failovers that need the controller wait.",
        _CENTRAL_JOURNAL,
    )
    CONTROLLER_BEHIND = (
        "controller.behind",
        "NB has an older revision than the desired state.",
        _NO_CHANGES,
        _CENTRAL_JOURNAL,
    )
    PROBLEM = (
        "problem",
        "A declared object cannot be realised, or one of its routes is withdrawn. Hosts without the active controller"
        " show the first 20.",
        "The object does not work as it is declared.",
        "Run `ovenbird describe {subject}` for details",
    )
    OPERATION_STUCK = (
        "operation.stuck",
        "An [operation](../how-to/operations.md#a-stuck-operation) has made no progress for 5 minutes, or the agent "
        "that runs it is not reporting.",
        "Conflicting operations are refused.",
        "Check what it waits for with `ovenbird operation list`",
    )
    DATABASE_NO_ACTIVE = ("database.no_active", "No host has the active database. DOWN.", _BLOCKED, _PACEMAKER)
    DATABASE_TWO_ACTIVE = (
        "database.two_active",
        "Two hosts have an active database (split brain). DOWN.",
        _SPLIT,
        _RECOVER,
    )
    DATABASE_COPY_BEHIND = ("database.copy_behind", "A standby does not replicate.", _LESS_MARGIN, _MEMBERS)
    DATABASE_COPY_LATE = ("database.copy_late", "A standby's replication lag is 8 s or more.", _LESS_MARGIN, _MEMBERS)
    CLIENT_CERTIFICATE = (
        "client.certificate",
        "The certificate of a [client](../how-to/clients.md#keep-a-client-working) expires soon, has expired, or is "
        "from a CA that is no longer trusted; or the client does not trust the servers' new CA.",
        _CLIENT,
        _CLIENT_STEPS,
    )
    CLIENT_ADDRESSES = (
        "client.addresses",
        "None of the addresses that a client knows has the databases.",
        _CLIENT,
        _CLIENT_STEPS,
    )
    CLIENT_RESTART = (
        "client.restart",
        "The databases were recovered since a client was last confirmed.",
        _CLIENT,
        _CLIENT_STEPS,
    )
    PACEMAKER_SILENT = (
        "pacemaker.silent",
        "Pacemaker does not respond.",
        "The databases may not fail over.",
        _PACEMAKER,
    )
    PACEMAKER_MAINTENANCE = (
        "pacemaker.maintenance",
        "Pacemaker is in maintenance mode.",
        "The databases may not fail over.",
        _PACEMAKER,
    )
    PACEMAKER_NO_WITNESS = (
        "pacemaker.no_witness",
        "The witness is not voting, for one central host or for both.",
        "The databases may not fail over.",
        _PACEMAKER,
    )
    PACEMAKER_OFFLINE = (
        "pacemaker.offline",
        "A host is offline in Pacemaker.",
        "The databases may not fail over.",
        _PACEMAKER,
    )
    PACEMAKER_STANDBY = (
        "pacemaker.standby",
        "A host is in Pacemaker's standby mode and cannot take over.",
        "The databases may not fail over.",
        _PACEMAKER,
    )
    PACEMAKER_FENCE_FAILED = (
        "pacemaker.fence_failed",
        "Fencing a host failed. DOWN while no database is active.",
        "The standby does not take over.",
        "Check the fence device, and whether the host is really off",
    )
    PACEMAKER_NO_FENCE = (
        "pacemaker.no_fence",
        "A fencing device does not work.",
        "The databases may not fail over.",
        _PACEMAKER,
    )
