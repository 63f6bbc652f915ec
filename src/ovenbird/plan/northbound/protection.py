"""Rows that keep one workload from exhausting a host: control plane protection, and tracking for connection limits."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from ovenbird.model.objects.kinds import Declared
from ovenbird.plan.objects import names
from ovenbird.plan.objects.rows import OWNER, NbRow, Parent, row_uuid

RATE_PPS, BURST_PACKETS = 1000, 2000
"""For each network or router on each host. A booting guest needs about ten, and a failover two for each neighbor."""
_PROTOCOLS = {
    "Logical_Switch": "dhcpv4-opts dhcpv6-opts dns igmp nd-na reject",
    "Logical_Router": "arp arp-resolve icmp4-error icmp6-error nd-na nd-ns nd-ns-resolve nd-ra-opts reject tcp-reset",
}
"""See ovn-nb(5), Copp. Replies to health checks are exempt, because a flood would take healthy targets offline."""


def with_copp(declared: Declared, table: str, rows: Sequence[NbRow]) -> tuple[NbRow, ...]:
    """Limit the packets that an object's switches or routers pass to ovn-controller."""
    key, name = declared.key, names.copp_meter(declared.key)
    owner = {"external_ids": {OWNER: str(key)}}
    copp, meter, band = (row_uuid(each, name) for each in ("Copp", "Meter", "Meter_Band"))
    rate = {"action": "drop", "rate": RATE_PPS, "burst_size": BURST_PACKETS}
    return (
        *(replace(row, columns={**row.columns, "copp": copp}) if row.table == table else row for row in rows),
        NbRow("Copp", copp, {"name": name, "meters": dict.fromkeys(_PROTOCOLS[table].split(), name), **owner}, key),
        NbRow("Meter", meter, {"name": name, "unit": "pktps", **owner}, key),
        NbRow("Meter_Band", band, rate | owner, key, Parent("Meter", meter, "bands")),
    )


def with_tracking(declared: Declared, rows: Sequence[NbRow]) -> tuple[NbRow, ...]:
    """Have a port's connections tracked, which OVN does only for stateful ACLs. The port's own row comes first."""
    key, name = declared.key, f"limit_{declared.name.replace('-', '_')}"
    owner, group = {"external_ids": {OWNER: str(key)}}, row_uuid("Port_Group", f"{key} limit")
    acl = {"direction": "from-lport", "priority": 0, "match": f"inport == @{name} && ip", "action": "allow-related"}
    return (
        replace(rows[0], listed=rows[0].listed | {Parent("Port_Group", group, "ports")}),
        *rows[1:],
        NbRow("Port_Group", group, {"name": name, **owner}, key),
        NbRow("ACL", row_uuid("ACL", f"{key} limit"), acl | owner, key, Parent("Port_Group", group, "acls")),
    )
