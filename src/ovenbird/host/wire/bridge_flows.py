"""Changes a bridge's flows in batches with ovs-ofctl(8).

Each caller has its own cookie and manages the lifetime of its flows. OVN's flows must never be touched. Ovenbird adds
only two kinds of flows to br-int: those of `tunnel_probe` and of `neighbor_flows`.
"""

from __future__ import annotations

import logging
from collections.abc import Iterable, Mapping

from ovenbird.model.errors import OvenbirdError
from ovenbird.model.layout import Layout
from ovenbird.process.command import run

TRY_TIMEOUT_S = 0.5
ANY_OPENFLOW = "--protocols=" + ",".join(f"OpenFlow1{minor}" for minor in range(6))
"""The option of ovs-ofctl for a bridge whose `protocols` the agent does not manage."""

_log = logging.getLogger(__name__)


async def change_flows(layout: Layout, bridge: str, lines: Iterable[str], *, timeout_s: float) -> None:
    """Apply flow changes in order, in the format of `ovs-ofctl add-flows`. Raises `OvenbirdError`."""
    target = f"unix:{layout.ovs_run / bridge}.mgmt"
    text = "".join(f"{line}\n" for line in lines)
    await run("ovs-ofctl", "add-flows", target, "-", stdin=text, timeout_s=timeout_s)


async def try_flows(layout: Layout, by_bridge: Mapping[str, Iterable[str]], failed: str) -> None:
    """Change flows on several bridges for a planned move. Errors are logged as `failed` and do not stop the move."""
    for bridge, lines in by_bridge.items():
        try:
            await change_flows(layout, bridge, sorted(lines), timeout_s=TRY_TIMEOUT_S)
        except OvenbirdError as error:
            _log.warning(failed, extra={"bridge": bridge, "error": str(error)})
