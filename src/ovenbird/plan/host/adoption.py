"""Derives a host's settings from the OVN that already runs on it, and finds what prevents its adoption. Pure."""

from __future__ import annotations

import hashlib
import json
import re
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any

from ovenbird.model.bridge_names import INTEGRATION_BRIDGE, UNDERLAY_BRIDGE, provider_bridge
from ovenbird.model.cluster import Role
from ovenbird.model.errors import Problem
from ovenbird.model.names import NAME_PATTERN
from ovenbird.plan.host.switch import MAPPINGS, Datapath, SwitchView, parse_mappings

DIGEST_KEY = "ovenbird-adopted"
"""external_ids key of NB_Global in an adopted cluster: the `content_digest` of the NB that it began with."""
_GATEWAY_OPTION, _ZONES_OPTION = "enable-chassis-as-gw", "availability-zones="
_SERVER_TABLES = frozenset({"NB_Global", "Connection", "SSL", "BFD"})
_STATUS_COLUMNS = frozenset({"up", "status"})


@dataclass(frozen=True, slots=True, kw_only=True)
class ExistingOvn:
    """What runs on this host."""

    switch: SwitchView | None = None
    """None if the host is not a chassis."""
    nics: Collection[str] = ()
    """The Open vSwitch ports that consist of one Linux interface."""
    has_databases: bool = False
    tls_files: tuple[str, ...] = ()
    """The key, certificate and CA certificate in Open vSwitch's SSL table."""

    @property
    def settings(self) -> Mapping[str, str]:
        """The settings of ovn-controller."""
        return self.switch.external_ids if self.switch is not None else {}

    @property
    def address(self) -> str:
        """The tunnel endpoint, or ""."""
        return self.settings.get("ovn-encap-ip", "")

    @property
    def datapath(self) -> str:
        """The datapath of the integration bridge, or "auto" if there is none."""
        bridge = self.switch.bridges.get(INTEGRATION_BRIDGE) if self.switch is not None else None
        return "auto" if bridge is None else bridge.datapath_type or Datapath.SYSTEM.value


@dataclass(frozen=True, slots=True, kw_only=True)
class Adoption:
    """The settings with which Ovenbird continues what runs on a host."""

    roles: tuple[str, ...]
    uplinks: Mapping[str, str]
    fields: Mapping[str, Any] = field(default_factory=dict)
    """The other fields of the Host that differ from their defaults."""
    problems: tuple[Problem, ...] = ()
    warnings: tuple[str, ...] = ()


def adoption_of(found: ExistingOvn, name: str, roles: Collection[str], uplinks: Mapping[str, str]) -> Adoption:
    """Return the adoption of a host. `roles` and `uplinks` are those that the operator has given."""
    mappings = parse_mappings(found.settings.get(MAPPINGS, ""))
    nics = {physnet: _nics_of(found, bridge) for physnet, bridge in mappings.items()}
    chosen = {**{physnet: names[0] for physnet, names in nics.items() if len(names) == 1}, **uplinks}
    options = [each.strip() for each in found.settings.get("ovn-cms-options", "").split(",") if each.strip()]
    zones = (each.removeprefix(_ZONES_OPTION) for each in options if each.startswith(_ZONES_OPTION))
    zone = next((each for each in zones if re.fullmatch(NAME_PATTERN, each)), "")
    fields = {
        "chassis": found.settings.get("system-id", ""),
        "hostname": found.settings.get("hostname", ""),
        "zone": zone,
        "bridges": {net: each for net, each in mappings.items() if net in chosen and each != provider_bridge(net)},
        "bridge_mappings": {net: each for net, each in mappings.items() if net not in chosen},
        "cms_options": tuple(each for each in options if each not in (_GATEWAY_OPTION, _ZONES_OPTION + zone)),
    }
    detected = {
        Role.CENTRAL: found.has_databases,
        Role.GATEWAY: _GATEWAY_OPTION in options,
        Role.COMPUTE: found.switch is not None,
    }
    own = tuple(role.value for role, is_so in detected.items() if is_so)
    return Adoption(
        roles=tuple(roles) or own,
        uplinks=chosen,
        fields={key: value for key, value in fields.items() if value and (key == "zone" or value != name)},
        problems=(
            *_role_problems(found, own, roles, is_connected=bool(mappings)),
            *_uplink_problems(mappings, nics, uplinks),
            *_chassis_problems(found),
        ),
        warnings=tuple(
            f"{mappings[net]} does not have exactly one plain interface, so it stays yours to manage, and gateway "
            f"health checks do not cover {net}"
            for net in mappings
            if net not in chosen
        ),
    )


def _nics_of(found: ExistingOvn, bridge: str) -> list[str]:
    there = found.switch.bridges.get(bridge) if found.switch is not None else None
    return sorted(name for name in (there.ports if there is not None else ()) if name in found.nics)


def _role_problems(
    found: ExistingOvn, detected: Collection[str], given: Collection[str], *, is_connected: bool
) -> Iterator[Problem]:
    gateway, compute = Role.GATEWAY.value, Role.COMPUTE.value
    if not detected:
        message = "this host runs no OVN: it has neither the databases nor settings for ovn-controller"
        yield Problem(message=message, hint="start the existing OVN, or run the command without --adopt")
    elif not given and is_connected and gateway not in detected:
        yield Problem(
            message="this chassis has bridge mappings, but its CMS options do not say whether it is a gateway",
            hint=f"give --roles {','.join((*detected, gateway))} if routers may be active on it, "
            f"otherwise --roles {','.join(detected)}",
        )
    elif given and found.switch is not None and not {gateway, compute} & set(given):
        message = "ovn-controller is configured on this host, but would be stopped"
        yield Problem(message=message, hint="add compute or gateway to --roles")
    elif given and gateway in detected and gateway not in given:
        message = f"this chassis has {_GATEWAY_OPTION}, and would lose it, so Neutron would move its routers away"
        yield Problem(message=message, hint="add gateway to --roles, and change the role after the adoption")


def _uplink_problems(
    mappings: Mapping[str, str], nics: Mapping[str, Collection[str]], given: Mapping[str, str]
) -> Iterator[Problem]:
    for physnet, interface in given.items():
        if physnet not in mappings:
            hint = f"its physical networks: {', '.join(mappings) or 'none'}; add others after the adoption"
            yield Problem(message=f"this chassis has no bridge mapping for {physnet}", hint=hint)
        elif interface not in nics[physnet]:
            hint = f"its interfaces: {', '.join(nics[physnet]) or 'none'}"
            yield Problem(
                message=f"{interface} is not a port of {mappings[physnet]}, the bridge of {physnet}", hint=hint
            )


def _chassis_problems(found: ExistingOvn) -> Iterator[Problem]:
    if found.switch is None:
        return
    settings, rename = found.settings, "Ovenbird cannot adopt this chassis until you have changed that"
    if settings.get("ovn-encap-type") != "geneve":
        yield Problem(message=f"ovn-encap-type is {settings.get('ovn-encap-type')!r}, not geneve", hint=rename)
    if not found.address or "," in found.address or ":" in found.address:
        yield Problem(message=f"ovn-encap-ip is {found.address!r}, not a single IPv4 address", hint=rename)
    if settings.get("ovn-bridge", INTEGRATION_BRIDGE) != INTEGRATION_BRIDGE:
        message = f"the integration bridge is {settings['ovn-bridge']}, not {INTEGRATION_BRIDGE}"
        yield Problem(message=message, hint=rename)
    if not settings.get("system-id"):
        yield Problem(message="Open vSwitch has no external_ids:system-id, which names the chassis", hint=rename)
    if UNDERLAY_BRIDGE in found.switch.bridges and UNDERLAY_BRIDGE not in settings.get(MAPPINGS, ""):
        yield Problem(message=f"this host has a bridge {UNDERLAY_BRIDGE}, a name that Ovenbird reserves", hint=rename)


def changed_settings(before: Mapping[str, str], wanted: Mapping[str, str | None]) -> dict[str, tuple[str, str]]:
    """Return the old and the new value of each setting of ovn-controller that changes; "" is no value."""
    pairs = {key: (before.get(key, ""), value or "") for key, value in sorted(wanted.items())}
    return {key: pair for key, pair in pairs.items() if pair[0] != pair[1]}


def content_digest(snapshot: str) -> str:
    """Return a digest of what clients have written to NB, given as a standalone database file (ovsdb(5))."""
    records = [json.loads(line) for line in snapshot.splitlines() if line.startswith("{")][1:]
    rows = {
        uuid: {column: value for column, value in row.items() if column not in _STATUS_COLUMNS}
        for record in records
        for table, content in record.items()
        if not table.startswith("_") and table not in _SERVER_TABLES
        for uuid, row in content.items()
    }
    return hashlib.sha256(json.dumps(rows, sort_keys=True).encode()).hexdigest()[:32]
