"""QoS rows for rate limits and DSCP marking. They are switch rules, which OVN enforces with meters.

Meters work with both the kernel and the userspace datapath. A port's `qos_max_rate` does not: it configures kernel
queues on the host's NIC. If several rules match a packet, only the one with the highest priority applies.
"""

from collections.abc import Iterator, Sequence

from ovenbird.model.objects.kinds import Declared
from ovenbird.model.objects.qos import Limit, Qos
from ovenbird.plan.objects.rows import OWNER, NbRow, Parent, row_uuid

ADDRESS_PRIORITY, PORT_PRIORITY = 2000, 1000
"""Rule priorities. A floating IP's rule takes precedence over its router's."""


def qos_rows(
    declared: Declared, qos: Qos | None, switch: str, port: str, addresses: Sequence[str] = ()
) -> Iterator[NbRow]:
    """Yield the QoS rules for a switch port, restricted to the given external addresses if there are any."""
    if qos is None:
        return
    if qos.outward is not None or qos.dscp is not None:
        mark = {} if qos.dscp is None else {"dscp": qos.dscp}
        match = f'inport == "{port}" && {_ip("src", addresses)}'
        yield _row(declared, switch, "from-lport", match, qos.outward, mark, is_one=bool(addresses))
    if qos.inward is not None:
        match = f'outport == "{port}" && {_ip("dst", addresses)}'
        yield _row(declared, switch, "to-lport", match, qos.inward, {}, is_one=bool(addresses))


def _ip(side: str, addresses: Sequence[str]) -> str:
    """Return a match for IP traffic, which excludes ARP."""
    parts = [f"{'ip6' if ':' in address else 'ip4'}.{side} == {address}" for address in addresses]
    return f"({' || '.join(parts)})" if len(parts) > 1 else "".join(parts) or "ip"


def _row(
    declared: Declared,
    switch: str,
    direction: str,
    match: str,
    limit: Limit | None,
    mark: dict[str, int],
    *,
    is_one: bool,
) -> NbRow:
    return NbRow(
        "QoS",
        row_uuid("QoS", f"{declared.key} {direction} {match}"),
        {
            "priority": ADDRESS_PRIORITY if is_one else PORT_PRIORITY,
            "direction": direction,
            "match": match,
            "action": mark,
            "bandwidth": {"rate": limit.rate_kbit_s, "burst": limit.burst} if limit else {},
            "external_ids": {OWNER: str(declared.key)},
        },
        declared.key,
        Parent("Logical_Switch", switch, "qos_rules"),
    )


def mtu_options(port: str, mtu: int | None, *, follows_meter: bool) -> dict[str, str]:
    """Return the options of a router port that checks the MTU.

    Before Open vSwitch 3.5.2, a packet that the router answers hangs ovs-vswitchd if it has passed a meter and then
    that check. Pings that enter at such a port therefore skip it.
    """
    if not mtu:
        return {}
    pings = f'inport == "{port}" && (icmp4.type == {{0, 8}} || icmp6.type == {{128, 129}})'
    return {"gateway_mtu": str(mtu), **({"gateway_mtu_bypass": pings} if follows_meter else {})}


def limits_inbound(qos: Qos | None) -> bool:
    """Return whether inbound packets pass a meter."""
    return qos is not None and qos.inward is not None
