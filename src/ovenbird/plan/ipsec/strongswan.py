"""The settings of strongSwan's IKE daemon, charon, and its connections (strongswan.conf(5), swanctl.conf(5)). Pure."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from hashlib import sha256
from typing import Any

from ovenbird.model.cluster import IKE_PORT, Host
from ovenbird.plan.ipsec.xfrm import REQID, KernelSa

CHILD = "geneve"
IKE_PROPOSAL, ESP_PROPOSAL = "aes256gcm16-prfsha256-ecp256", "aes256gcm16-ecp256-esn"
PLUGINS = ("nonce", "openssl", "pem", "pkcs1", "pkcs8", "x509", "kernel-netlink", "socket-default", "vici")
ACQUIRE_S, _FORMER_ACQUIRE_S = 30, 86_000
"""The kernel's default for `net.core.xfrm_acq_expires`, and the least that earlier versions have left there."""


@dataclass(frozen=True, slots=True)
class Credentials:
    """The content of a host's `KEY_FILES`."""

    trusted: str
    certificate: str
    key: str = field(repr=False)


@dataclass(frozen=True, slots=True, kw_only=True)
class Session:
    """An IKE SA."""

    id: str
    connection: str
    is_initiator: bool = True
    age_s: int | None = None
    """That of its newest keys. Without any, None until the peers have authenticated each other."""
    is_rekeying: bool = False
    children: tuple[frozenset[KernelSa], ...] = ()
    """The two SAs of each Child SA."""

    @property
    def peer(self) -> str:
        """The host at the other end."""
        return self.connection.rpartition("_")[0]


def daemon_settings(control_socket: str, log_file: str | None, acquire_s: int = ACQUIRE_S) -> str:
    """Return strongswan.conf. Without a file, the log goes to the journal.

    charon deletes the keys of a peer that stops answering, so it retransmits for as long as they are valid. It would
    also set the host's `net.core.xfrm_acq_expires` to that time, so it is given the current value, `acquire_s`.

    Our port is the one for NAT traversal, because strongSwan 6.0 sends from that one to any port but 500.
    """
    levels = "default = 0\n ike = 1\n cfg = 1\n ike_name = yes"  # knl would log an error for each listed session
    logging = f"journal {{\n {levels}\n }}"
    if log_file:
        file = f"path = {log_file}\n time_format = %FT%T\n flush_line = yes\n {levels}"
        logging = f"journal {{\n default = -1\n }}\n filelog {{\n own {{\n {file}\n }}\n }}"
    return f"""\
charon-systemd {{
 load = {" ".join(PLUGINS)} kdf constraints
 port = 0
 port_nat_t = {IKE_PORT}
 install_routes = no
 routing_table = 0
 process_route = no
 reuse_ikesa = no
 retransmit_timeout = 0.2
 retransmit_limit = 10
 retransmit_tries = 8640
 plugins {{
  vici {{
   socket = unix://{control_socket}
  }}
  kernel-netlink {{
   roam_events = no
   xfrm_acq_expires = {acquire_s if acquire_s < _FORMER_ACQUIRE_S else ACQUIRE_S}
  }}
  socket-default {{
   use_ipv6 = no
  }}
 }}
 {logging}
}}
"""


def connection_name(own: Host, peer: Host, credentials: Credentials) -> str:
    """Return a name that changes with the certificates and addresses, so that it identifies outdated sessions."""
    content = "\n".join((credentials.trusted, credentials.certificate, own.endpoint, peer.endpoint))
    return f"{peer.name}_{sha256(content.encode()).hexdigest()[:8]}"


def connection(own: Host, peer: Host, credentials: Credentials) -> dict[str, Any]:
    """Return the connection that accepts only a peer's certificate, and only from its tunnel endpoint.

    A responder sends with a new ESP key at once, so a lost reply interrupts the tunnel. ESP keys are therefore replaced
    rarely. Replacing the IKE keys does not touch them, and shows early whether the hosts can still negotiate.
    """
    child = {
        "mode": "transport",
        "local_ts": ["dynamic[udp]"],
        "remote_ts": ["dynamic[udp]"],
        "esp_proposals": [ESP_PROPOSAL],
        "policies": "no",
        "reqid": str(REQID),
        "replay_window": "4096",  # several CPUs, queues and bond members send with one SA
        "rekey_time": "7d",
        "rand_time": "12h",
        "life_time": "8d",
    }
    return {
        "version": "2",
        "local_addrs": [own.endpoint],
        "remote_addrs": [peer.endpoint],
        "local_port": str(IKE_PORT),
        "remote_port": str(IKE_PORT),
        "proposals": [IKE_PROPOSAL],
        "mobike": "no",
        "unique": "never",  # an old session forwards until the new one works
        "childless": "force",  # a responder must not use keys before the initiator has accepted its certificate
        "send_cert": "always",
        "rekey_time": "30m",
        "rand_time": "10m",
        "over_time": "23h",
        "local": {"auth": "pubkey", "id": f"fqdn:{own.name}", "certs": [credentials.certificate]},
        "remote": {"auth": "pubkey", "id": f"fqdn:{peer.name}"},
        "children": {CHILD: child},
    }


def is_leftover(listed: Mapping[str, Any]) -> bool:
    """Return whether a `list-sa` event is a replaced session. A peer that missed the rekeying has its keys in it."""
    return listed.get("state") in ("REKEYED", "DELETING") and not listed.get("child-sas")


def read_session(name: str, listed: Mapping[str, Any]) -> Session:
    """Return the session in a `list-sa` event."""
    local, remote = listed["local-host"], listed["remote-host"]
    keyed = [child for child in listed.get("child-sas", {}).values() if "spi-in" in child and "spi-out" in child]
    children = tuple(
        frozenset(
            {KernelSa(remote, local, int(child["spi-in"], 16)), KernelSa(local, remote, int(child["spi-out"], 16))}
        )
        for child in keyed
    )
    ages_s = [int(child["install-time"]) for child in keyed if "install-time" in child]
    return Session(
        id=listed["uniqueid"],
        connection=name,
        is_initiator=listed.get("initiator") == "yes",
        age_s=min(ages_s, default=int(listed["established"]) if "established" in listed else None),
        is_rekeying=any(one.get("state") == "REKEYING" for one in (listed, *keyed)),
        children=children,
    )
