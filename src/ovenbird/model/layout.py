"""The paths of a host's files and sockets (docs/reference/files.md). This module does no I/O."""

from dataclasses import dataclass
from pathlib import Path

from ovenbird.model.cluster import Database


@dataclass(frozen=True, slots=True)
class Layout:
    """The paths of one host. `root` is "/" except for hosts that share a file system with others."""

    root: Path = Path("/")

    @property
    def cluster_file(self) -> Path:
        """The static cluster configuration."""
        return self.root / "etc/ovenbird/cluster.yaml"

    @property
    def event_command(self) -> Path:
        """The operator's program that gets each event."""
        return self.root / "etc/ovenbird/event-command"

    @property
    def event_output(self) -> Path:
        """Its output, if its last run has failed."""
        return self.state_dir / "event-command.out"

    @property
    def backup_command(self) -> Path:
        """The operator's program that copies a backup to another site."""
        return self.root / "etc/ovenbird/backup-command"

    @property
    def backup_output(self) -> Path:
        """The output of that program's last run, if it has failed. It may have credentials."""
        return self.state_dir / "backup-command.out"

    @property
    def plain_tcp_flag(self) -> Path:
        """The operator's consent to a cluster without TLS."""
        return self.cluster_file.with_name("allow-plain-tcp")

    @property
    def backup_exports(self) -> Path:
        """The results of that program."""
        return self.state_dir / "backup-exports.json"

    @property
    def former_cluster_file(self) -> Path:
        """The cluster file as archived by `ovenbird cert encrypt`."""
        return self.root / "etc/ovenbird/cluster.yaml.before-encryption"

    @property
    def cached_cluster_file(self) -> Path:
        """The host's cached copy of the cluster configuration, if hosts are declared objects."""
        return self.state_dir / "cluster.yaml"

    @property
    def left_cluster_file(self) -> Path:
        """The cached cluster configuration, as archived when the host left its cluster."""
        return self.state_dir / "cluster.left"

    @property
    def leaving_flag(self) -> Path:
        """Exists from when this host learns that it was removed until it has left."""
        return self.state_dir / "leaving"

    @property
    def cluster_uuid_file(self) -> Path:
        """The host's cached copy of its cluster's UUID."""
        return self.state_dir / "cluster.uuid"

    @property
    def migrated_flag(self) -> Path:
        """Exists once this host has nothing left of a build before version 0.2.0."""
        return self.state_dir / "migrated"

    def access_file(self, *, is_active_backup: bool) -> Path:
        """Return the host's cached copy of the RBAC stage (`model.cluster.Access`). Each database mode has its own."""
        return self.state_dir / ("access-active-backup" if is_active_backup else "access")

    @property
    def managed_flag(self) -> Path:
        """Exists once Ovenbird has replaced the distribution's units, which then no longer start."""
        return self.root / "etc/ovenbird/managed"

    @property
    def adoption(self) -> Path:
        """The directory with the backup of an adopted OVN, and the script that returns to it."""
        return self.state_dir / "adoption"

    def last_move_file(self, interface: str) -> Path:
        """Return the record of the last move of an interface's addresses to a bridge."""
        return self.state_dir / f"moved-{interface}.json"

    @property
    def clients_file(self) -> Path:
        """A central host's cached copy of the clients of NB and SB."""
        return self.state_dir / "clients.json"

    @property
    def bgp_passwords(self) -> Path:
        """The directory with the password of each BGP neighbor, in a file that is named by its address."""
        return self.root / "etc/ovenbird/bgp-passwords"

    @property
    def keys(self) -> Path:
        """The directory with the TLS keys that `ovenbird init` or `ovenbird join` created."""
        return self.root / "etc/ovenbird/tls"

    @property
    def monitor_token(self) -> Path:
        """The token that remote monitoring systems authenticate with."""
        return self.root / "etc/ovenbird/monitor-token"

    @property
    def node_file(self) -> Path:
        """File with this host's name."""
        return self.root / "etc/ovenbird/node"

    @property
    def bootstrap_flag(self) -> Path:
        """Flag file that permits the agent to create the databases, once."""
        return self.root / "etc/ovenbird/bootstrap"

    @property
    def state_dir(self) -> Path:
        """The agent's persistent state."""
        return self.root / "var/lib/ovenbird"

    @property
    def api_socket(self) -> Path:
        """The socket of the HTTP API."""
        return self.root / "run/ovenbird/api.sock"

    @property
    def plugged_guests(self) -> Path:
        """The guests that have been in br-int since the host booted, and are still running."""
        return self.root / "run/ovenbird/guests.json"

    @property
    def containers_socket(self) -> Path:
        """The socket on which a chassis connects containers."""
        return self.root / "run/ovenbird/containers.sock"

    @property
    def container_links(self) -> Path:
        """The veth pairs of the containers that are connected."""
        return self.root / "run/ovenbird/containers.json"

    @property
    def container_ports(self) -> Path:
        """The settings of the ports that containers have had on this host."""
        return self.state_dir / "container-ports.json"

    @property
    def docker_networks(self) -> Path:
        """The options of this host's Docker networks, which Docker passes only once."""
        return self.state_dir / "docker-networks.json"

    @property
    def address_owners(self) -> Path:
        """On a gateway: the port that had each address when the conntrack table was last checked."""
        return self.root / "run/ovenbird/address-owners.json"

    @property
    def limited_zones(self) -> Path:
        """The conntrack zones whose limits the agent has set."""
        return self.root / "run/ovenbird/limited-zones"

    @property
    def metrics_socket(self) -> Path:
        """The socket on which a host that is not central serves its metrics."""
        return self.root / "run/ovenbird/metrics.sock"

    @property
    def agent_pidfile(self) -> Path:
        """The agent's pid file, which it locks in the same way as the OVS daemons."""
        return self.root / "run/ovenbird/agent.pid"

    @property
    def shutdown_request(self) -> Path:
        """Exists while the host is shutting down and should hand over its active routers and its leadership."""
        return self.root / "run/ovenbird/shutdown"

    @property
    def handed_over(self) -> Path:
        """Exists once that handover is complete."""
        return self.root / "run/ovenbird/handed-over"

    @property
    def hold_tunnels(self) -> Path:
        """Exists from boot until tunnel traffic is unblocked. Created by `packaging/open-vswitch`."""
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
        """The local Open vSwitch database."""
        return self.root / "etc/openvswitch/conf.db"

    @property
    def ovs_socket(self) -> str:
        """The OVSDB remote of the local Open vSwitch database."""
        return f"unix:{self.ovs_run / 'db.sock'}"

    @property
    def bird_run(self) -> Path:
        """BIRD's configuration, control socket and pid file: `bird.conf`, `bird.ctl`, `bird.pid`."""
        return self.root / "run/ovenbird"

    @property
    def charon_run(self) -> Path:
        """The stem of the IKE daemon's `.conf`, `.vici` and `.pid`."""
        return self.root / "run/ovenbird/charon"

    @property
    def charon_log(self) -> Path:
        """The IKE daemon's log on a host without systemd."""
        return self.root / "var/log/ovenbird/charon.log"

    @property
    def ipsec_policies(self) -> Path:
        """Exists while this host uses IPsec. `packaging/open-vswitch` gives it to `ip -batch` at boot."""
        return self.state_dir / "ipsec-policies"

    @property
    def bird_log(self) -> Path:
        """BIRD's log."""
        return self.root / "var/log/ovenbird/bird.log"

    @property
    def next_hops(self) -> Path:
        """A gateway's cached copy of the external networks and static routes, whose next hops it probes."""
        return self.state_dir / "next-hops.json"

    @property
    def routed_networks(self) -> Path:
        """The host's cached copy of the external networks that it routes to."""
        return self.state_dir / "routed.json"

    @property
    def southbound_relay(self) -> Path:
        """Path prefix of the sockets and pid file of a gateway's SB relay."""
        return self.ovn_run / "ovnsb_relay"

    @property
    def southbound_relay_behind(self) -> Path:
        """A file that exists while the relay may lack changes of SB."""
        return self.southbound_relay.with_suffix(".behind")

    @property
    def southbound_copy(self) -> Path:
        """Path prefix of the sockets and pid file of the server for a gateway's local SB copy."""
        return self.ovn_run / "ovnsb_copy"

    @property
    def southbound_copy_served(self) -> Path:
        """The local SB copy that is served. It is in memory, because a full disk is a common cause of an SB outage."""
        return self.ovn_run / "ovnsb_copy.db"

    @property
    def southbound_copy_file(self) -> Path:
        """The local SB copy as it was taken, for a reboot. Exists only while no SB member is reachable."""
        return self.state_dir / "southbound-copy.db"

    @property
    def southbound_cluster(self) -> Path:
        """The file with the SB cluster ID that this host's ovn-controller saw last."""
        return self.state_dir / "southbound.cid"

    def openflow_socket(self, bridge: str) -> Path:
        """Return a bridge's management socket."""
        return self.ovs_run / f"{bridge}.mgmt"

    def northd_cluster(self, database: Database) -> Path:
        """Return the file with the cluster ID of a database that this host's ovn-northd saw last."""
        return self.state_dir / f"northd-{database.short}.cid"

    def database_file(self, database: Database) -> Path:
        """Return the path of a database file."""
        if database is Database.OVENBIRD:
            return self.state_dir / "ovenbird.db"
        return self.root / f"var/lib/ovn/ovn{database.short}_db.db"

    @property
    def databases_listen(self) -> Path:
        """The remotes that active-backup databases listen on when active: control socket and remotes, one line each."""
        return self.root / "run/ovenbird/databases"

    @property
    def databases_active(self) -> Path:
        """Exists while this host has the active databases. Created by the OCF agent."""
        return self.root / "run/ovenbird/databases-active"

    @property
    def databases_started(self) -> Path:
        """Exists while Pacemaker runs the databases on this host, in either role. Created by the OCF agent."""
        return self.root / "run/ovenbird/databases-started"

    @property
    def databases_renewed(self) -> Path:
        """The uptime in seconds at which the OCF agent last renewed the lease of the active databases."""
        return self.root / "run/ovenbird/databases-renewed"

    @property
    def databases_guard(self) -> Path:
        """Pid file of the guard daemon, which demotes this host's active databases when necessary."""
        return self.root / "run/ovenbird/databases-guard.pid"

    @property
    def databases_held(self) -> Path:
        """The reason why this host's replica must not be promoted, as JSON; empty if it may be."""
        return self.root / "run/ovenbird/databases-held"

    @property
    def term_file(self) -> Path:
        """The last active host and the standbys that were in sync with it (`plan.pacemaker.record`)."""
        return self.state_dir / "term"

    @property
    def databases_next_term(self) -> Path:
        """What the OCF agent needs to begin a term: the record, the next record and a transaction, one line each."""
        return self.root / "run/ovenbird/databases-next-term"

    @property
    def databases_current(self) -> Path:
        """The uptime in seconds at which this host's replicas were last found fit for promotion; empty if unfit."""
        return self.root / "run/ovenbird/databases-current"

    @property
    def databases_handover(self) -> Path:
        """Exists while the OCF agent passes the last changes to the standbys, before a planned demotion."""
        return self.root / "run/ovenbird/databases-handover"

    def damaged_replica(self, database: Database) -> Path:
        """Return the file that exists while an active-backup database on this host has lost records."""
        return self.state_dir / f"damaged-{database.short}"

    @property
    def backups(self) -> Path:
        """The directory of this host's backups."""
        return self.state_dir / "backups"

    @property
    def backup_order(self) -> Path:
        """The order in which those backups were made (`central.backups.directory`)."""
        return self.state_dir / "backup-order.json"

    def recovery_failure(self, database: Database) -> Path:
        """Return the file that says why the last recovery failed. It is in /run, because the disk may be full."""
        return self.database_run(database).with_suffix(".not-recovered")

    def recovery_request(self, database: Database) -> Path:
        """Return the file by which `ovenbird db recover` requests a new Raft cluster from this host's database file."""
        return self.state_dir / f"recover-{database.short}"

    def inconsistent_member(self, database: Database) -> Path:
        """Return the file with the server ID of the last member on this host that was found to be inconsistent."""
        return self.state_dir / f"inconsistent-{database.short}.sid"

    def member_position(self, database: Database) -> Path:
        """Return the file that says how far this host's Raft member had got (`central.databases.archives.Position`)."""
        return self.state_dir / f"position-{database.short}.json"

    @property
    def archive_records(self) -> Path:
        """The directory of the records about archived database files (`central.databases.archives.ArchiveRecord`)."""
        return self.state_dir / "losses"

    def replaced_clusters(self, database: Database) -> Path:
        """Return the file with the IDs of the Raft clusters that this host has replaced."""
        return self.state_dir / f"replaced-{database.short}.cids"

    def database_run(self, database: Database) -> Path:
        """Return the path prefix of a database's sockets and pid file. Append ".sock", ".ctl" or ".pid"."""
        if database is Database.OVENBIRD:
            return self.root / "run/ovenbird/db"
        return self.ovn_run / f"ovn{database.short}_db"

    def database_log(self, database: Database) -> Path:
        """Return the log file of a database server."""
        if database is Database.OVENBIRD:
            return self.root / "var/log/ovenbird/db.log"
        return self.ovn_log / f"ovsdb-server-{database.short}.log"
