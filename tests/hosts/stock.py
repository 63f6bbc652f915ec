"""Two machines on which OVN's own resource agent manages NB and SB, configured as in OVN's documentation."""

from pathlib import Path

from tests.hosts.machine import Machine
from tests.hosts.pair import Pair
from tests.hosts.wires import UNDERLAY, Wires
from tests.waiting import eventually_sync

ADDRESS = f"{UNDERLAY}.110"
_AGENT = "/usr/lib/ocf/resource.d/ovn/ovndb-servers"
_PREPARE = f"""
set -e
apt-get install --yes --no-install-recommends ovn-central
systemctl disable --now ovn-central ovn-northd ovn-ovsdb-server-nb ovn-ovsdb-server-sb
rm -f /var/lib/ovn/*.db
ln -sf /usr/share/ovn/scripts/ovndb-servers.ocf {_AGENT}  # Debian's link is dangling
"""
_RESOURCES = f"""
crm --force configure load update - <<'END'
primitive ovndb_servers ocf:ovn:ovndb-servers \
 params master_ip={ADDRESS} ovn_ctl=/usr/share/ovn/scripts/ovn-ctl manage_northd=yes \
 op start interval=0 timeout=30s op stop interval=0 timeout=20s \
 op promote interval=0 timeout=50s op demote interval=0 timeout=50s \
 op monitor interval=10s timeout=20s op monitor interval=15s role=Promoted timeout=20s
clone ovndb_servers-master ovndb_servers meta promotable=true notify=true
primitive VirtualIP ocf:heartbeat:IPaddr2 params ip={ADDRESS} op monitor interval=30s
order promote-first Mandatory: ovndb_servers-master:promote VirtualIP:start
colocation ip-with-master inf: VirtualIP ovndb_servers-master:Promoted
property stonith-enabled=false
END
"""


class Stock:
    """The machines."""

    def __init__(self, release: str, disks: Path, wires: Wires) -> None:
        """Set up both machines. Corosync is configured as in an Ovenbird cluster without a witness."""
        self._pair = Pair(release, disks, wires)
        self.hosts = self._pair.hosts
        self._pair.boot("h1", "h2")
        self._pair.shared = self._pair.call("h1", "return shared.new_shared().to_json()")
        site = self._pair.site(accepted_risk="two-actives")
        for host in self.hosts:
            host.do("sh", "-c", _PREPARE, timeout_s=600)
            arguments = {"site": site, "shared": self._pair.shared}
            self._pair.call(host.name, "return await host.configure_host(given['site'], given['shared'])", **arguments)
        # A change before both hosts have joined can be overwritten by the configuration of the other one.
        eventually_sync(lambda: "Online: [ h1 h2 ]" in self.hosts[0].run("crm_mon", "-1").stdout, within_s=120)
        self.hosts[0].do("sh", "-c", _RESOURCES, timeout_s=120)

    def both(self) -> tuple[Machine, Machine]:
        """Wait until one host is active and the other replicates it, and return them in that order."""

        def settled() -> list[Machine]:
            here = [host for host in self.hosts if ADDRESS in host.local_addresses()]
            there = [host for host in self.hosts if host not in here and _follows(host)]
            return [*here, *there] if len(here) == len(there) == 1 else []

        here, there = eventually_sync(settled, within_s=120, every_s=0.5)
        return here, there

    def remove(self) -> None:
        """Stop the machines and delete their disks."""
        self._pair.remove()


def _follows(host: Machine) -> bool:
    outputs = [
        host.run("ovs-appctl", "-t", f"/run/ovn/ovn{name}_db.ctl", "ovsdb-server/sync-status").stdout
        for name in ("nb", "sb")
    ]
    return all("state: backup" in one and "replicating:" in one for one in outputs)
