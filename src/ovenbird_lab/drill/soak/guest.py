"""A guest that is plugged into br-int as a hypervisor would, and that starts, stops and moves between hosts."""

import json
from contextlib import suppress

from ovenbird.model.errors import OvenbirdError
from ovenbird_lab.drill.load import testbed
from ovenbird_lab.lab.lab import Lab
from ovenbird_lab.lab.process import Process

PORT, MAC, ADDRESS = "drill-guest", "52:54:00:00:0d:01", "10.213.0.200"
TIMEOUT_S = 15.0
_UNPLUG = f"ovs-vsctl --timeout=5 --if-exists del-port {PORT}; ip link del {PORT}; ip netns del {PORT}; true"
_PLUG = f"""
set -e
ip netns add {PORT}
ip link add {PORT} up type veth peer name eth0 address {MAC} netns {PORT}
ip netns exec {PORT} ethtool -K eth0 tx off
ip -n {PORT} link set eth0 up
ip -n {PORT} address add {ADDRESS}/24 dev eth0
ip -n {PORT} route add default via 10.213.0.1
ovs-vsctl --timeout=5 add-port br-int {PORT} -- set Interface {PORT} external_ids:iface-id={PORT}
"""


def manifest(external: str) -> str:
    """Return the guest's port and its floating IP."""
    port = {"network": testbed.NETWORK, "mac": MAC, "address": ADDRESS, "security_groups": [testbed.SERVED]}
    documents = (
        testbed.document("Port", PORT, port),
        testbed.document("FloatingIP", PORT, {"network": external, "port": PORT}),
    )
    return "\n---\n".join(map(json.dumps, documents))


class Guest:
    """The guest, which runs on at most one host."""

    def __init__(self, lab: Lab) -> None:
        self._lab = lab
        self._place: tuple[str, Process] | None = None

    @property
    def host(self) -> str:
        """The host on which it runs, or "" if it was stopped or its host has lost power."""
        place = self._place
        return place[0] if place is not None and place[1].is_alive else ""

    def start(self, host: str) -> None:
        """Start it on a host. Raises `OvenbirdError` if that host's Open vSwitch does not respond."""
        self.stop()
        node = self._lab.node(host)
        init = node.require_init()
        try:
            node.run(["sh", "-c", f"{_UNPLUG}\n{_PLUG}"], timeout_s=TIMEOUT_S).checked(subject=host)
        except OvenbirdError:
            self.unplug(host)
            raise
        self._place = (host, init)

    def stop(self) -> None:
        """Stop it if it is running."""
        host, self._place = self.host, None
        if host:
            self.unplug(host)

    def unplug(self, host: str) -> None:
        """Remove what is left of it on a host, as far as the host responds."""
        with suppress(OvenbirdError):
            self._lab.node(host).run(["sh", "-c", _UNPLUG], timeout_s=TIMEOUT_S)
