"""Decides whether a network namespace may be connected to a port, and with which settings (ADR 0070). Pure."""

import re
from dataclasses import dataclass
from ipaddress import ip_address

from ovenbird.model.cluster import Host
from ovenbird.model.errors import Refused, UserError
from ovenbird.model.ipv6 import PREFIX_LEN, router_address6
from ovenbird.model.names import NAME_PATTERN
from ovenbird.model.objects.kinds import Key, Network
from ovenbird.plan.objects.inventory import InventoryView
from ovenbird.plan.objects.ipv6 import port_address6
from ovenbird.plan.objects.port_settings import PortSettings, declared_settings
from ovenbird.plan.objects.reachability import require_attachable

_INTERFACE = re.compile(r"[A-Za-z0-9_][A-Za-z0-9_.-]{0,14}")


@dataclass(frozen=True, slots=True, kw_only=True)
class ContainerRequest:
    """What a user or a container engine asks for. Each of the last three is checked only if it is given."""

    port: str
    interface: str = "eth0"
    """The name of the interface in the namespace."""
    network: str = ""
    mac: str = ""
    addresses: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class ContainerSettings:
    """Everything that a container must know, because it runs no DHCP client."""

    link: PortSettings
    address6: str = ""
    """The IPv6 address with its prefix length."""
    gateway6: str = ""
    dns: tuple[str, ...] = ()
    domain: str = ""

    @property
    def addresses(self) -> dict[str, str]:
        """Each address with its prefix length, and the gateway of its family or ""."""
        pairs = (self.link.address, self.link.gateway), (self.address6, self.gateway6)
        return {address: gateway for address, gateway in pairs if address}


def check_names(request: ContainerRequest) -> None:
    """Raise UserError if a request has an invalid name."""
    if not re.fullmatch(NAME_PATTERN, request.port):
        hint = "name the container after its port, or choose the port with the network option `port`"
        raise UserError(f"{request.port!r} cannot be the name of a Port", code="not_found", hint=hint)
    if not _INTERFACE.fullmatch(request.interface):
        hint = "use at most 15 letters, digits, '_', '-' and '.'"
        raise UserError(f"{request.interface!r} is not a valid interface name", code="bad_interface", hint=hint)


def container_settings(request: ContainerRequest, view: InventoryView, host: Host, mtu: int) -> ContainerSettings:
    """Return a port's settings, given the underlay's MTU. Raises UserError or Refused if it cannot be used here."""
    port, link = view.get(Key("Port", request.port)), declared_settings(request.port, view, mtu)
    if port is None or link is None or (network := view.spec(Network, link.network)) is None:
        manifest = f"{{kind: Port, name: {request.port}, spec: {{network: {_name_or(request.network, 'NETWORK')}}}}}"
        hint = f"declare it: echo '{manifest}' | ovenbird apply -f -"
        raise UserError(f"Port/{request.port} is not declared", code="not_found", hint=hint)
    require_attachable(host, request.port, view)
    address6 = port_address6(port, network)
    return ContainerSettings(
        link=link,
        address6=address6 and f"{address6}/{PREFIX_LEN}",
        gateway6=router_address6(network.cidr6) if network.cidr6 and network.router else "",
        dns=(*network.dns, *network.dns6),
        domain=network.domain or "",
    )


def _name_or(name: str, placeholder: str) -> str:
    return name if re.fullmatch(NAME_PATTERN, name) else placeholder


def check_expectations(request: ContainerRequest, settings: ContainerSettings) -> None:
    """Raise an error if a request names another network or other addresses than the port has."""
    port, link = f"Port/{request.port}", settings.link
    if request.network not in ("", link.network):
        hint = f"connect the container to {link.network}; `ovenbird describe port {request.port}` shows the port"
        message = f"{port} is in Network/{link.network}, not in {request.network!r}"
        raise Refused(message, code="wrong_network", subject=port, hint=hint)
    own = {link.mac, *(address.partition("/")[0] for address in settings.addresses)}
    asked = (*filter(None, (request.mac.lower(),)), *map(_canonical, request.addresses))
    if other := next((each for each in asked if each not in own), None):
        hint = "start the container without an address of its own, or declare that address in the port"
        message = f"the container asks for {other!r}, but {port} has {', '.join(sorted(own))}"
        raise Refused(message, code="wrong_address", subject=port, hint=hint)


def _canonical(address: str) -> str:
    try:
        return str(ip_address(address.partition("/")[0]))
    except ValueError:
        return address


def in_use(port: str, place: str) -> Refused:
    """Return the error for a port that another workload has."""
    hint = "stop that workload first, or declare another port; `ovenbird port list` shows the workloads"
    return Refused(f"Port/{port} is in use {place}", code="port_in_use", subject=f"Port/{port}", hint=hint)
