"""Where a host's files and sockets lie (docs/architecture.md, "Files and sockets of a host"). Names only, no I/O."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path

from ovenbird.model.cluster import Database


@dataclass(frozen=True, slots=True)
class Layout:
    """Paths of one host; `root` is "/" but for hosts that share a file system with others."""

    root: Path = Path("/")

    @property
    def cluster_file(self) -> Path:
        """Cluster description."""
        return self.root / "etc/ovenbird/cluster.yaml"

    @property
    def former_cluster_file(self) -> Path:
        """The same, put aside when `ovenbird cert encrypt` made hosts declared objects: another one counts no more."""
        return self.root / "etc/ovenbird/cluster.yaml.before-encryption"

    @property
    def cached_cluster_file(self) -> Path:
        """Cluster description as this host last heard it, where hosts are declared objects."""
        return self.state_dir / "cluster.yaml"

    @property
    def access_file(self) -> Path:
        """What hosts of the cluster may write (`model.cluster.Access`), as this host last heard it."""
        return self.state_dir / "access"

    @property
    def keys(self) -> Path:
        """The host's keys, where `ovenbird init` or `ovenbird join` has made them."""
        return self.root / "etc/ovenbird/tls"

    @property
    def monitor_token(self) -> Path:
        """What monitors elsewhere show to be answered."""
        return self.root / "etc/ovenbird/monitor-token"

    @property
    def node_file(self) -> Path:
        """File with this host's name."""
        return self.root / "etc/ovenbird/node"

    @property
    def bootstrap_flag(self) -> Path:
        """Permission to create the databases, once."""
        return self.root / "etc/ovenbird/bootstrap"

    @property
    def state_dir(self) -> Path:
        """What the agent must remember across reboots."""
        return self.root / "var/lib/ovenbird"

    @property
    def api_socket(self) -> Path:
        """HTTP API."""
        return self.root / "run/ovenbird/api.sock"

    @property
    def metrics_socket(self) -> Path:
        """Where a host that is not central writes its metrics to whoever connects."""
        return self.root / "run/ovenbird/metrics.sock"

    @property
    def agent_pidfile(self) -> Path:
        """Pid file of the agent, locked by it as OVS daemons lock theirs."""
        return self.root / "run/ovenbird/agent.pid"

    @property
    def shutdown_request(self) -> Path:
        """There while the host is about to be switched off, and is to hand over what it carries and leads."""
        return self.root / "run/ovenbird/shutdown"

    @property
    def handed_over(self) -> Path:
        """There once it has done so."""
        return self.root / "run/ovenbird/handed-over"

    @property
    def hold_tunnels(self) -> Path:
        """There from a boot until the tunnels have been opened; `packaging/open-vswitch` creates it."""
        return self.root / "run/ovenbird/hold-tunnels"

    @property
    def ovn_run(self) -> Path:
        """Sockets and pid files of OVN's daemons."""
        return self.root / "run/ovn"

    @property
    def ovs_run(self) -> Path:
        """Sockets and pid files of Open vSwitch's daemons."""
        return self.root / "run/openvswitch"

    @property
    def ovn_log(self) -> Path:
        """Logs of OVN's daemons."""
        return self.root / "var/log/ovn"

    @property
    def ovs_log(self) -> Path:
        """Logs of Open vSwitch's daemons."""
        return self.root / "var/log/openvswitch"

    @property
    def conf_db(self) -> Path:
        """Open vSwitch's own database."""
        return self.root / "etc/openvswitch/conf.db"

    @property
    def ovs_socket(self) -> str:
        """OVSDB remote of Open vSwitch's own database."""
        return f"unix:{self.ovs_run / 'db.sock'}"

    @property
    def bird_run(self) -> Path:
        """BIRD's configuration, control socket and pid file: `bird.conf`, `bird.ctl`, `bird.pid`."""
        return self.root / "run/ovenbird"

    @property
    def bird_log(self) -> Path:
        """BIRD's log."""
        return self.root / "var/log/ovenbird/bird.log"

    @property
    def routed_networks(self) -> Path:
        """External networks that this host routes to, as they were declared when it last heard."""
        return self.state_dir / "routed.json"

    @property
    def southbound_relay(self) -> Path:
        """Stem of the sockets and the pid file of a gateway's relay of SB."""
        return self.ovn_run / "ovnsb_relay"

    @property
    def southbound_copy(self) -> Path:
        """Stem of the sockets and the pid file of the copy of SB that a gateway serves itself."""
        return self.ovn_run / "ovnsb_copy"

    @property
    def southbound_copy_file(self) -> Path:
        """That copy; there only while no SB member can be had."""
        return self.state_dir / "southbound-copy.db"

    @property
    def southbound_cluster(self) -> Path:
        """File with the id of the SB cluster that this host's ovn-controller has seen last."""
        return self.state_dir / "southbound.cid"

    def northd_cluster(self, database: Database) -> Path:
        """File with the id of the cluster of a database that this host's ovn-northd has seen last."""
        return self.state_dir / f"northd-{database.short}.cid"

    def database_file(self, database: Database) -> Path:
        """File of a RAFT database."""
        if database is Database.OVENBIRD:
            return self.state_dir / "ovenbird.db"
        return self.root / f"var/lib/ovn/ovn{database.short}_db.db"

    @property
    def databases_listen(self) -> Path:
        """What active-backup databases listen on when they are active: control socket and remotes, a line each."""
        return self.root / "run/ovenbird/databases"

    @property
    def databases_active(self) -> Path:
        """There while this host has the active databases; the OCF agent makes it."""
        return self.root / "run/ovenbird/databases-active"

    @property
    def databases_guard(self) -> Path:
        """Pid file of the daemon that has this host let go of the active databases when it must."""
        return self.root / "run/ovenbird/databases-guard.pid"

    @property
    def databases_held(self) -> Path:
        """Why this host's copy of them must not become the active one; empty if it may."""
        return self.root / "run/ovenbird/databases-held"

    @property
    def term_file(self) -> Path:
        """Which host had the active databases last, and whose copies were complete (`plan.pacemaker.promotion`)."""
        return self.state_dir / "term"

    @property
    def taken_over(self) -> Path:
        """Number of the term in which this host became active last, and the declared revision that it had then."""
        return self.state_dir / "taken-over"

    @property
    def backups(self) -> Path:
        """Folder of this host's backups."""
        return self.state_dir / "backups"

    def recovery_request(self, database: Database) -> Path:
        """Order to make a new cluster of this host's copy of a database; `ovenbird recover` writes it."""
        return self.state_dir / f"recover-{database.short}"

    def inconsistent_member(self, database: Database) -> Path:
        """File with the server id of this host's latest member that was found to lack a change."""
        return self.state_dir / f"inconsistent-{database.short}.sid"

    def replaced_clusters(self, database: Database) -> Path:
        """File with the ids of the clusters in whose place this host has made new ones."""
        return self.state_dir / f"replaced-{database.short}.cids"

    def database_run(self, database: Database) -> Path:
        """Stem of a RAFT database's sockets and pid file: add ".sock", ".ctl" or ".pid"."""
        if database is Database.OVENBIRD:
            return self.root / "run/ovenbird/db"
        return self.ovn_run / f"ovn{database.short}_db"

    def database_log(self, database: Database) -> Path:
        """Log of a RAFT database's server."""
        if database is Database.OVENBIRD:
            return self.root / "var/log/ovenbird/db.log"
        return self.ovn_log / f"ovsdb-server-{database.short}.log"
