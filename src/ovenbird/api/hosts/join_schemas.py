"""The join endpoints, which hosts of different versions call during a rolling upgrade."""

from typing import Any, ClassVar, NotRequired

from pydantic import Field

from ovenbird.api.http.replies import Body
from ovenbird.model.names import Name
from ovenbird.model.records.bundle import MAX_PACKED_CHARS
from ovenbird.model.records.membership import Removal
from ovenbird.model.replies import Reply
from ovenbird.model.reports.connectivity import Peer

MAX_BODY_BYTES = 64 * 1024
"""Anyone can reach these endpoints. The largest valid request, from a witness with two certificates, is about 4 kB."""


class HostBody(Body):
    """A request from a host, which may run a later version."""

    max_bytes: ClassVar[int] = MAX_BODY_BYTES

    extensions: dict[str, Any] = Field(default_factory=dict)
    """Data from a later version that the receiver may ignore. An unknown key anywhere else is refused."""


class Join(HostBody):
    """A host that joins the cluster."""

    host: Name
    secret: str = Field(repr=False)
    """The secret of the join token."""
    request: str
    """A certificate signing request in PEM format."""
    settings: dict[str, Any]
    """The spec of the Host object. Without roles, the cluster chooses them."""


class AskPeers(HostBody):
    """A host that is about to join."""

    host: Name
    secret: str = Field(repr=False)
    """The secret of the join token."""


class Peers(Reply):
    """The chassis that are up."""

    peers: list[Peer]
    tunnel_addresses: dict[str, str]
    """If the asking host is already declared with a tunnel address: its address -> that tunnel address."""


class Certify(HostBody):
    """A cluster host that needs a new certificate."""

    host: Name
    secret: str = Field(default="", repr=False)
    """The secret of a join token; empty if the host presents its current certificate."""
    request: str
    """A certificate signing request in PEM format."""


class SendLogs(HostBody):
    """The logs that a central host has requested from the calling host."""

    max_bytes: ClassVar[int] = MAX_PACKED_CHARS + 1024

    id: str
    """The ID of the request."""
    packed: str
    """Base85 of the zlib-compressed JSON object that maps file names to their text."""


class Leave(HostBody):
    """The calling host leaves the cluster."""

    force: bool = False
    """Proceed even if running workloads would be disconnected."""
    boot_id: str = ""
    """The caller's boot ID, which distinguishes a host from a copy with the same address."""


class AskMembership(HostBody):
    """An installation, as its certificate describes it."""

    host: Name
    id: str = ""
    """The join ID; empty in a certificate from an older version."""
    begins_s: int = 0
    """Start of validity of its first certificate, in Unix seconds."""
    address: str = ""
    key: str = ""
    """SHA-256 of its public key."""
    boot_id: str = ""
    is_leaving: bool = False
    """Whether it already knows of its removal, so that the request is not logged as a return."""


class RegisterWitness(HostBody):
    """A witness. It calls first without `certificate`, and then with the certificate that it has signed."""

    host: Name
    secret: str = Field(repr=False)
    """The secret of the join token."""
    address: str
    authority: str
    """The witness's CA certificate."""
    clients: dict[str, str] = Field(default_factory=dict)
    """Corosync node ID -> address, for the hosts that the witness already serves under the cluster's name."""
    certificate: str = ""


class Authority(Reply):
    """The cluster's CA certificate, the settings for the join preflight checks, and the caller's membership."""

    certificate: str
    time_s: float
    underlay_mtu: int
    """The MTU that the host needs, including the overhead of IPsec."""
    ipsec: str
    databases: str
    datapath: str
    needs_central: bool
    has_tunnel_network: bool
    adopted: str
    """A digest of the NB that `init --adopt` took over; empty in other clusters."""
    caller: str
    """The address from which the request came."""
    is_removed: bool
    description: str
    """The cluster configuration in YAML; empty unless the caller is a cluster host and the database responds."""


class Credentials(Reply):
    """A host's certificate and the cluster configuration. Certificates and keys are in PEM format."""

    certificate: str
    chassis_certificate: str
    """Empty unless the host's chassis has another name."""
    trusted: str
    authority_key: str
    """Empty unless the host is central."""
    description: str
    corosync: dict[str, str]
    """The secrets that the two central hosts of an active-backup cluster share; empty for other hosts."""


class Joined(Credentials):
    """The credentials of a host that has joined."""

    access: str
    """The stage of database RBAC."""
    cluster_uuid: str


class Membership(Reply):
    """Whether an installation is a member of the cluster."""

    standing: str
    """member, duplicate, removed, undeclared or unknown."""
    cluster_uuid: str
    removal: NotRequired[Removal]
    members: NotRequired[list[str]]
    """For an installation that is not a member: the server ID prefixes of all Raft members, such as `nb:1f2e`."""


class WitnessSigningRequest(Reply):
    """The cluster's certificate signing request, which the witness signs."""

    request: str
    name: str
    """The cluster's name in Corosync."""


class WitnessRegistered(Reply):
    """The cluster, and the address of its witness."""

    cluster: str
    witness: str
    hosts: NotRequired[int]
    """The number of central hosts."""
