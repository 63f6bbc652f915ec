"""An OVN that is built by hand from Debian's packages on h1 to h3. h2 and h3 are its gateways."""

from tests.hosts.images import root_with_all
from tests.hosts.manual import CENTRAL, ManualMachines
from tests.waiting import eventually_sync

FLOATING = "172.16.0.31"
PKI = "/etc/ovn/pki"
"""Has `ca.pem`, and `NAME-key.pem` and `NAME.pem` of the machine."""
_PORTS = {"nb": 6641, "sb": 6642}
_CA = """
mkdir -p $1 /root/ca
openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=site-ca -keyout /root/ca/key.pem -out $1/ca.pem
"""
_CERTIFICATE = """
openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=$2 -addext basicConstraints=CA:FALSE \
    -CA $1/ca.pem -CAkey /root/ca/key.pem -keyout $1/$2-key.pem -out $1/$2.pem
"""
SERVERS = """
systemctl stop ovn-central ovn-northd ovn-ovsdb-server-nb ovn-ovsdb-server-sb
rm -f /var/lib/ovn/*.db
echo "OVN_CTL_OPTS='$1'" > /etc/default/ovn-central
if [ -n "$1" ]; then systemctl start ovn-central; else systemctl disable ovn-central; fi
"""
_UNDERLAY = """
printf '[Match]\\nName=eth0\\n' > /etc/systemd/network/eth0.network
networkctl reload
ovs-vsctl add-br br-under -- set Bridge br-under datapath_type=netdev -- add-port br-under eth0
ip address flush dev eth0
sysctl -qw net.ipv4.conf.eth0.arp_ignore=1 net.ipv4.conf.eth0.rp_filter=1
ip address add $1/24 dev br-under
ip link set br-under up
"""
_CHASSIS = """
systemctl stop ovn-controller
ovs-vsctl --may-exist add-br br-int -- set Bridge br-int datapath_type=netdev fail_mode=secure
ovs-vsctl set Open . external_ids:ovn-remote="\\"$2\\"" external_ids:ovn-encap-type=geneve \
    external_ids:ovn-encap-ip=$1 external_ids:ovn-bridge-datapath-type=netdev external_ids:system-id=$3
echo $3 > /etc/openvswitch/system-id.conf
systemctl start ovn-controller
"""
_GATEWAY = """
ip link set eth1 up
ovs-vsctl add-br br-ex -- set Bridge br-ex datapath_type=netdev -- add-port br-ex eth1
ovs-vsctl set Open . external_ids:ovn-bridge-mappings=physnet_1:br-ex \
    external_ids:ovn-cms-options='"enable-chassis-as-gw,availability-zones=east"'
"""
_NETWORK = f"""
ovn-nbctl --no-leader-only ls-add inner -- lsp-add inner vm -- lsp-set-addresses vm '0a:00:00:00:00:10 192.168.7.10' \
  -- ls-add outer -- lsp-add outer uplink -- lsp-set-type uplink localnet -- lsp-set-addresses uplink unknown \
  -- lsp-set-options uplink network_name=physnet_1 \
  -- lr-add edge -- lrp-add edge inner-port 0a:00:00:00:00:01 192.168.7.1/24 \
  -- lrp-add edge outer-port 0a:00:00:00:00:02 172.16.0.30/24 \
  -- lrp-set-gateway-chassis outer-port $1 20 -- lrp-set-gateway-chassis outer-port $2 10 \
  -- lr-nat-add edge dnat_and_snat {FLOATING} 192.168.7.10
for each in inner outer; do
  ovn-nbctl --no-leader-only lsp-add $each $each-peer -- lsp-set-type $each-peer router \
    -- lsp-set-addresses $each-peer router -- lsp-set-options $each-peer router-port=$each-port
done
ip netns add vm
ip link add tapvm up type veth peer name eth0 address 0a:00:00:00:00:10 mtu 1400 netns vm
ip netns exec vm ethtool -K eth0 tx off
ip -n vm link set eth0 up
ip -n vm address add 192.168.7.10/24 dev eth0
ip -n vm route add default via 192.168.7.1
ovs-vsctl add-port br-int tapvm -- set Interface tapvm external_ids:iface-id=vm
"""


def chassis_name(host: str) -> str:
    """Return the system ID of a host, which is a UUID as Debian generates it."""
    return f"5d2c1e0{host[1]}-7b7a-4f0e-9c58-0a1b2c3d4e5f"


def keys_of(host: str) -> tuple[str, str, str]:
    """Return the private key, the certificate and the CA certificate of a machine."""
    return f"{PKI}/{host}-key.pem", f"{PKI}/{host}.pem", f"{PKI}/ca.pem"


def issue_certificate(site: ManualMachines, host: str) -> None:
    """Give a machine its keys from the CA on h1."""
    site["h1"].do("sh", "-ec", _CERTIFICATE, "sh", PKI, host)
    if host != "h1":
        site.copy("h1", host, *keys_of(host))


def remotes(site: ManualMachines, databases: tuple[str, ...], database: str, *, has_tls: bool = False) -> str:
    """Return the connection string of "nb" or "sb"."""
    return ",".join(f"{'ssl' if has_tls else 'tcp'}:{site[name].address}:{_PORTS[database]}" for name in databases)


def _server_options(site: ManualMachines, databases: tuple[str, ...], host: str, *, has_tls: bool) -> str:
    """Return the options of ovn-ctl(8) for a host; "" if it has no databases."""
    own, options = site[host].address, []
    for name in _PORTS:
        options += [] if has_tls else [f"--db-{name}-addr={own}", f"--db-{name}-create-insecure-remote=yes"]
        if len(databases) > 1:
            options += [f"--db-{name}-cluster-local-addr={own}"]
            options += [f"--db-{name}-cluster-remote-addr={site['h1'].address}"] if host != "h1" else []
            options += [f"--db-{name}-cluster-{end}-proto=ssl" for end in ("local", "remote") if has_tls]
            options += [f"--ovn-northd-{name}-db={remotes(site, databases, name, has_tls=has_tls)}"]
    # A member needs its keys before it has joined, so the SSL table alone is not enough.
    for daemon in ("nb-db", "sb-db", "northd") if has_tls else ():
        files = zip(("key", "cert", "ca-cert"), keys_of(host), strict=True)
        options += [f"--ovn-{daemon}-ssl-{kind}={path}" for kind, path in files]
    return " ".join(options) if host in databases else ""


def start_ovn(
    site: ManualMachines, databases: tuple[str, ...], chassis: tuple[str, ...], *, has_tls: bool = False
) -> None:
    """Start an OVN without networks or provider bridges on running machines. `databases` are the hosts of NB and SB."""
    first = site["h1"]
    if has_tls:
        first.do("sh", "-ec", _CA, "sh", PKI)
        for name in CENTRAL:
            issue_certificate(site, name)
    for name in chassis:
        site[name].do("sh", "-ec", _UNDERLAY, "sh", site[name].address)
    for name in CENTRAL:
        options = _server_options(site, databases, name, has_tls=has_tls)
        site[name].do("sh", "-ec", SERVERS, "sh", options, timeout_s=180)
    for name, port in _PORTS.items() if has_tls else ():
        tool = (f"ovn-{name}ctl", "--no-leader-only", "--timeout=30")
        listen = (*tool, "--inactivity-probe=60000", "set-connection", f"pssl:{port}")
        eventually_sync(lambda listen=listen: first.run(*listen).ok, within_s=60)
        first.do(*tool, "set-ssl", *keys_of("h1"))
    # ovn-controller crashes until ovn-northd has created SB_Global.
    eventually_sync(lambda: first.run("ovn-sbctl", "--no-leader-only", "list", "SB_Global").stdout, within_s=60)
    southbound = remotes(site, databases, "sb", has_tls=has_tls)
    for name in chassis:
        if has_tls:
            site[name].do("ovs-vsctl", "set-ssl", *keys_of(name))
        site[name].do("sh", "-ec", _CHASSIS, "sh", site[name].address, southbound, chassis_name(name))


def build_by_hand(site: ManualMachines, databases: tuple[str, ...], *, has_tls: bool = False) -> None:
    """Boot the machines and start an OVN with one router, whose workload on h1 answers at `FLOATING`."""
    site.boot_new(*CENTRAL, root=root_with_all("trixie"))
    start_ovn(site, databases, CENTRAL, has_tls=has_tls)
    for name in ("h2", "h3"):
        site[name].do("sh", "-ec", _GATEWAY)
    site["h1"].do("sh", "-ec", _NETWORK, "sh", chassis_name("h2"), chassis_name("h3"))


def build_on_two_networks(site: ManualMachines) -> None:
    """Start the same router on machines that have the bond and the tunnel network of the production layout."""
    start_ovn(site, ("h1",), ())
    for name in CENTRAL:
        site[name].do(
            "sh", "-ec", _CHASSIS, "sh", f"10.0.1.{name[1]}", remotes(site, ("h1",), "sb"), chassis_name(name)
        )
    for name in ("h2", "h3"):
        settings = ("ovn-bridge-mappings=physnet_1:br-ext", "ovn-cms-options=enable-chassis-as-gw")
        site[name].do("ovs-vsctl", "set", "Open", ".", *(f"external_ids:{each}" for each in settings))
    site["h1"].do("sh", "-ec", _NETWORK, "sh", chassis_name("h2"), chassis_name("h3"))
