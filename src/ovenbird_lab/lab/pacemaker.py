"""Corosync and Pacemaker for a lab with active-backup databases, set up like a user-managed installation.

As in such an installation, the agents add the resources. A shell loop replaces systemd in restarting both daemons.
"""

import hashlib
import shutil
import sys
from pathlib import Path

from ovenbird.install.system_setup import OCF_AGENT, files
from ovenbird.model.errors import Refused
from ovenbird.plan.pacemaker.corosync import HEADER, corosync_conf
from ovenbird.plan.pacemaker.site import site_of
from ovenbird_lab.lab.node import Node
from ovenbird_lab.lab.topology import LabSpec

PACKAGES = "corosync pacemaker pacemaker-cli-utils resource-agents"
NEEDED = ("corosync", "pacemakerd", "crm_resource", "/usr/lib/ocf/resource.d/heartbeat/IPaddr2")
_KEY_BYTES = 256
_START_S = 30.0
_CIB = """\
<cib crm_feature_set="3.16.1" validate-with="pacemaker-3.9" admin_epoch="0" epoch="1" num_updates="0"><configuration>\
<crm_config><cluster_property_set id="cib-bootstrap-options">\
<nvpair id="cib-bootstrap-options-stonith-enabled" name="stonith-enabled" value="false"/>\
<nvpair id="cib-bootstrap-options-no-quorum-policy" name="no-quorum-policy" value="stop"/>\
<nvpair id="cib-bootstrap-options-dc-deadtime" name="dc-deadtime" value="3s"/>\
</cluster_property_set></crm_config><nodes/><resources/><constraints/></configuration><status/></cib>
"""
_START = r"""
set -e
[ ! -e /run/ovenbird/pacemaker.pid ] || exit 0
given=/etc/corosync agents=/usr/lib/ocf/resource.d cib=/var/lib/pacemaker/cib/cib.xml
mkdir -p /run/agents /run/ovenbird /var/lib/corosync /var/log/ovenbird /var/log/pacemaker
cp -a $agents/. /run/agents
install -D -m 755 $given/ocf-databases /run/agents/ovenbird/databases
mount --bind /run/agents $agents
for part in blackbox cib cores pengine; do install -d -o hacluster -g haclient -m 750 /var/lib/pacemaker/$part; done
[ -e $cib ] || install -o hacluster -g haclient -m 600 $given/cib.xml $cib
export PCMK_logfile=/var/log/ovenbird/pacemaker.log
keep='name=$1; shift; while :; do "$@" & echo $! > /run/ovenbird/$name.pid; wait $!; sleep 1; done'
setsid sh -c "$keep" sh corosync corosync -f < /dev/null > /dev/null 2>&1 &
setsid sh -c "$keep" sh pacemaker pacemakerd < /dev/null > /dev/null 2>&1 &
"""


def require() -> None:
    """Raise `Refused` if Pacemaker is not installed on this machine."""
    if lacking := [name for name in NEEDED if shutil.which(name) is None]:
        raise Refused(
            "a lab with active-backup databases requires Pacemaker on this machine",
            code="no_pacemaker",
            evidence=f"not found: {', '.join(lacking)}",
            hint=f"apt install {PACKAGES}; their services do not need to run outside the lab",
        )


def write(disk: Path, spec: LabSpec) -> None:
    """Write the initial Corosync and Pacemaker configuration of a central node."""
    there = disk / "etc" / "corosync"
    there.mkdir(parents=True, exist_ok=True)
    to_file = "to_syslog: no\n    to_logfile: yes\n    logfile: /var/log/ovenbird/corosync.log"
    conf = corosync_conf(site_of(spec.cluster())).removeprefix(HEADER).replace("to_syslog: yes", to_file)
    (there / "corosync.conf").write_text(conf)
    (there / "authkey").write_bytes(hashlib.shake_256(spec.name.encode()).digest(_KEY_BYTES))
    (there / "cib.xml").write_text(_CIB)
    (there / "ocf-databases").write_text(files(sys.executable)[OCF_AGENT])


def start(node: Node) -> None:
    """Start Corosync and Pacemaker on a node whose address is configured, unless they are running."""
    node.run(["sh", "-c", _START], timeout_s=_START_S).checked(subject=node.name)
