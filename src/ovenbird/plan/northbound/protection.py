"""Rows that keep one workload from exhausting a host: control plane protection, and tracking for connection limits."""

from collections.abc import Sequence
from dataclasses import replace

from ovenbird.model.objects.kinds import Declared
from ovenbird.plan.objects import names
from ovenbird.plan.objects.rows import OWNER, NbRow, Parent, row_uuid

RATE_PPS, BURST_PACKETS = 10_000, 10_000
"""For each router on each host. Open vSwitch and ovn-controller handle fewer, so without a meter they lose as many."""
_PROTOCOLS = ("arp-resolve", "nd-ns-resolve")
"""Packets for an unresolved address (ovn-nb(5), Copp), which an ordinary stream to a deleted host sends at any rate.

A meter cannot tell a flood from the urgent packets of the same protocol. Neighbor advertisements, path MTU errors,
DHCP and DNS therefore have none.
"""


def with_copp(declared: Declared, rows: Sequence[NbRow]) -> tuple[NbRow, ...]:
    """Keep a flood to an unresolved address behind a Router from displacing all other packets for ovn-controller."""
    key, name = declared.key, names.copp_meter(declared.key)
    owner = {"external_ids": {OWNER: str(key)}}
    copp, meter, band = (row_uuid(table, name) for table in ("Copp", "Meter", "Meter_Band"))
    rate = {"action": "drop", "rate": RATE_PPS, "burst_size": BURST_PACKETS}
    return (
        *(
            replace(row, columns={**row.columns, "copp": copp}) if row.table == "Logical_Router" else row
            for row in rows
        ),
        NbRow("Copp", copp, {"name": name, "meters": dict.fromkeys(_PROTOCOLS, name), **owner}, key),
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
