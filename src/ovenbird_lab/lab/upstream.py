"""Runs BIRD on the upstream host, with one BGP session and BFD for each gateway's routed link.

Like a provider's router, it advertises a default route to each gateway, installs the gateways' routes in its kernel,
and forwards traffic. Its sessions are passive, so the gateways connect to it. `ovenbird lab exec outside -- birdc show
route` shows the learned routes. It must advertise only the default route, because the gateways are the authority for
their own routes.
"""

import shlex
import shutil
from collections.abc import Sequence

from ovenbird.model.cluster import Bfd
from ovenbird.model.errors import Unavailable
from ovenbird.process.daemons import cpu_priority
from ovenbird_lab.lab import wiring
from ovenbird_lab.lab.node import Node
from ovenbird_lab.lab.topology import GATEWAY_ASN, OUTSIDE_ASN, RoutedLink

CONFIGURATION = "/run/bird/bird.conf"
_PID_FILE = "/run/ovenbird/bird.pid"
_START = f"""
set -u
asks() {{ birdc show status > /dev/null 2>&1; }}
! asks || {{ echo running; exit 0; }}
mkdir -p /run/ovenbird /var/log/ovenbird
echo 1 > /proc/sys/net/ipv4/ip_forward
bird -c {CONFIGURATION} -P {_PID_FILE} || exit 1
for _ in $(seq 100); do ! asks || {{ echo started; exit 0; }}; sleep 0.05; done
echo "bird is not responding on its control socket" >&2
exit 1
"""
_GENERAL = """\
log "/var/log/ovenbird/bird.log" all;
router id {first};
protocol device {{ }}
protocol bfd {{ interface "r-*" {{ min rx interval {bfd.min_rx_ms} ms; min tx interval {bfd.min_tx_ms} ms; \
multiplier {bfd.mult}; }}; }}
protocol static everywhere {{ ipv4; route 0.0.0.0/0 unreachable; }}
protocol kernel {{ ipv4 {{ import none; export where source = RTS_BGP; }}; }}
template bgp leg {{
  local as {own};
  passive;
  bfd;
  debug {{ states }};
  error wait time 1, 1;
  ipv4 {{ import where net != 0.0.0.0/0; export where source = RTS_STATIC; next hop self; }};
}}
"""


def configuration(links: Sequence[RoutedLink], bfd: Bfd) -> str:
    """Return the BIRD configuration (bird(8), BIRD 2.0 User's Guide). Each session is named after its gateway."""
    general = _GENERAL.format(first=links[0].neighbor, bfd=bfd, own=OUTSIDE_ASN) if links else ""
    sessions = (
        f"protocol bgp '{link.node}' from leg {{ interface \"{link.interface}\";"
        f" neighbor {link.address} as {GATEWAY_ASN}; }}\n"
        for link in links
    )
    return general + "".join(sessions)


def configure(node: Node, links: Sequence[RoutedLink], bfd: Bfd) -> None:
    """Configure the upstream host's routed links and start BIRD. Raises `Unavailable` if BIRD is not installed."""
    if shutil.which("bird", path="/usr/sbin:/usr/bin:/sbin:/bin") is None:
        raise Unavailable(
            "a lab with `routed: true` requires bird, which is not installed",
            code="no_bird",
            subject=node.name,
            hint="run scripts/setup, or install the Debian package bird2",
        )
    interfaces = [(link.interface, [f"{link.neighbor}/{link.prefix_length}"]) for link in links]
    wiring.configure(node.require_init(), interfaces)
    script = f"mkdir -p /run/bird && cat > {shlex.quote(CONFIGURATION)}"
    node.run(["sh", "-c", script], timeout_s=20, stdin=configuration(links, bfd)).checked(subject=node.name)
    start(node)


def start(node: Node) -> bool:
    """Start BIRD on the upstream host. Return False if it is already running or the host is off."""
    if not node.is_up:
        return False
    said = node.run(["sh", "-c", _START], timeout_s=30).checked(subject=node.name).stdout
    # It stands for hardware, whose BFD packets do not wait for a CPU behind the hosts' daemons.
    cpu_priority.set_session_niceness(node.daemon("bird").pid, cpu_priority.SWITCH)
    return said.strip() == "started"
