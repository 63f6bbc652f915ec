"""Events that the workloads of a site must outlast: a narrow path, a daemon's restart, edits, and a live migration.

A workload that gets the address of a deleted one must not get its connections.
"""

import contextlib
import itertools
import random
import socket
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from tests.lab.connections import Streams
from tests.lab.differential.bench import Bench
from tests.lab.differential.edits import Edit, changes_udp_source, edits, is_allowed, is_named
from tests.lab.differential.reference import OUTSIDE, Packet, Reference, within
from tests.lab.differential.sites import EXTERNAL_PREFIXES, FAR, PUBLIC, SPOOFED, Spec, manifest
from tests.lab.differential.wire import Wire, entered
from tests.lab.guest_events import LiveMigration, narrow_path, shell
from tests.waiting import eventually_sync

from ovenbird.model.errors import Refused, UserError
from ovenbird_lab.lab.faults import Kill

STREAMS, RECHECKED = 12, 60
EDITS, EDITED_STREAMS = 4, 60
DAEMONS = ("agent", "ovn-controller", "vswitchd")
COMPUTE_ONLY = "n1"
"""A restart on another host would also move routers or stop the controller."""
WITHIN_S = 10


@dataclass(frozen=True, slots=True)
class Events:
    """Each method returns what went wrong. `check` compares new connections with the model."""

    bench: Bench
    wire: Wire
    model: Reference
    packets: Sequence[Packet]
    dice: random.Random
    check: Callable[[list[Packet]], list[str]]

    def run(self) -> list[str]:
        return self.narrow_path() + self.restart() + self.edits() + self.reused_address() + self.migration()

    def _workloads(self, packet: Packet) -> set[str]:
        ends = {packet.sender, *(each.receiver for each in self.model.outcomes(packet))}
        return ends & self.model.site.guests.keys()

    def _connections(self, guests: set[str]) -> list[Packet]:
        """Return the packets of some guests that open a connection to a server, in random order."""
        serving = {OUTSIDE, *(name for name, guest in self.model.site.guests.items() if guest.is_serving)}
        found = [
            packet
            for packet in self.packets
            if packet.protocol != "icmp" and not packet.query and packet.source != SPOOFED and not packet.source_port
            if all(each.is_answered and each.receiver in serving for each in self.model.outcomes(packet))
            if guests & self._workloads(packet)
            if not any("hairpin" in each.path for each in self.model.outcomes(packet))  # a migration does not keep them
        ]
        return self.dice.sample(found, len(found))

    def _open(self, streams: Streams, packet: Packet, namespace: Path, *, is_download: bool) -> None:
        name = f"{'download' if is_download else 'upload'} on {packet}"
        to = packet.target, packet.port
        streams.open(name, namespace, packet.protocol, to, is_download=is_download, source=packet.source)

    def _receiving(self, streams: Streams, guests: set[str]) -> list[str]:
        """Open connections on which these guests only receive."""
        for packet in self._connections(guests)[:STREAMS]:
            self._open(streams, packet, self.wire.namespaces[packet.sender], is_download=packet.sender in guests)
        drops = self.bench.recirculation_drops()
        failed = streams.unanswered(within_s=WITHIN_S / 2)
        return [] if self.bench.recirculation_drops() > drops else [f"not opened: {name}" for name in failed]

    def _recheck(self, event: str, guests: set[str]) -> list[str]:
        own = [packet for packet in self.packets if guests & self._workloads(packet)]
        return [f"{event}: {each}" for each in self.check(self.dice.sample(own, min(len(own), RECHECKED)))]

    def narrow_path(self) -> list[str]:
        """Workloads send large segments to `FAR`. Each has one connection, because it remembers the path MTU."""
        chosen = {
            (*self._workloads(packet), packet.suffix): packet
            for packet in self._connections(set(self.model.site.guests))
            if packet.protocol == "tcp" and {packet.source, packet.target} & set(FAR)
            if len(self._workloads(packet)) == 1
        }
        with contextlib.ExitStack() as stack:
            shell(self.bench.outside, "; ".join(f"ip address del {each} dev lo" for each in FAR))
            stack.callback(self.bench.add_far_addresses)
            far = stack.enter_context(narrow_path(self.bench.outside, FAR))
            streams = stack.enter_context(Streams(self.wire.servers))
            for port in {packet.port for packet in chosen.values()}:
                streams.serve(far, port)
            for packet in chosen.values():
                is_inbound = packet.sender == OUTSIDE
                self._open(
                    streams, packet, far if is_inbound else self.wire.namespaces[packet.sender], is_download=is_inbound
                )
            limits = dict(
                zip((each.name for each in streams.opened), map(self._mtu_limit, chosen.values()), strict=True)
            )
            failed = streams.unanswered(within_s=WITHIN_S / 2)
            streams.opened = [each for each in streams.opened if not limits[each.name]]
            failed += streams.silent(within_s=WITHIN_S, padding=5000)
        named = {each["rule"] for each in self.bench.api.get("/v1/check")["findings"]}
        unnamed = [f"check does not name {rule}" for rule in set(limits.values()) - named - {""}]
        return [f"narrow path: {each}" for each in (*failed, *unnamed)]

    def _mtu_limit(self, packet: Packet) -> str:
        """Return the finding of `check` that excuses a connection from path MTU discovery, or ""."""
        path = " ".join(feature for each in self.model.outcomes(packet) for feature in each.path)
        if "stateless" in path:
            return "path_mtu.stateless"
        if packet.suffix and "active-active" in path and "no NAT" in path:
            return "datapath.path_mtu"
        if not packet.suffix or packet.sender != OUTSIDE:
            return ""
        (guest,), model = self._workloads(packet), self.model
        neighbors = [spec for name, spec in model.ports.items() if model.network(name) is model.network(guest)]
        has_groups = any(spec.get("security_groups") for spec in (model.network(guest), *neighbors))
        balanced = {model.router(spec["ports"][0]["targets"][0]["port"]) for spec in model.balancers}
        return "datapath.path_mtu" if "floating IP" in path or has_groups or model.router(guest) in balanced else ""

    def restart(self) -> list[str]:
        guests = {name for name in self.wire.namespaces if name != OUTSIDE and self._host(name) == COMPUTE_ONLY}
        daemon = self.dice.choice(DAEMONS)
        fault = Kill(lab=self.bench.lab, node=COMPUTE_ONLY, daemon=daemon)
        with Streams(self.wire.servers) as streams:
            found = self._receiving(streams, guests) if daemon != "vswitchd" else []  # it holds the conntrack table
            fault.inject()
            fault.verify_injected()
            fault.heal()
            eventually_sync(fault.is_back, within_s=30)
            eventually_sync(lambda: self.bench.is_forwarding(COMPUTE_ONLY), within_s=30, every_s=0.3)
            found += (f"restart of {daemon}: {name}" for name in streams.silent(within_s=WITHIN_S))
        return found + self._recheck(f"restart of {daemon}", guests)

    def edits(self) -> list[str]:
        """After an edit, each connection that it does not forbid continues, or was named in a warning."""
        accepted = filter(self._is_accepted, edits(self.model.site, self.dice))
        return [f"{edit}: {each}" for edit in itertools.islice(accepted, EDITS) for each in self._outlast(edit)]

    def _is_accepted(self, edit: Edit) -> bool:
        documents = [{"file": "edit", "text": manifest({edit.key: edit.spec})}]
        with contextlib.suppress(UserError, Refused):
            return bool(self.bench.api.post("/v1/apply", {"documents": documents, "dry_run": True}))
        return False

    def _outlast(self, edit: Edit) -> list[str]:
        site, packets = self.model.site, self._connections(set(self.model.site.guests))[:EDITED_STREAMS]
        with Streams(self.wire.servers) as streams:
            for packet in packets:
                self._open(streams, packet, self.wire.namespaces[packet.sender], is_download=self.dice.random() < 0.5)
            packet_of = {stream.token: packet for stream, packet in zip(streams.opened, packets, strict=True)}
            streams.unanswered(within_s=1.5)  # the other events require them to open
            drops, warnings = self.bench.recirculation_drops(), self.bench.put({edit.key: edit.spec})
            self.bench.realised()
            edited = edit.applied_to(site)
            after = Reference(edited, self.bench.router_addresses(edited))
            streams.opened = [
                stream
                for stream in streams.opened
                if is_allowed(packet := packet_of[stream.token], self.model, after)
                if not is_named(packet, self.model, warnings)
            ]
            for stream in streams.opened:
                stream.is_download &= not changes_udp_source(packet_of[stream.token], self.model, after)
            silent = streams.silent(within_s=WITHIN_S)
            if silent and self.bench.recirculation_drops() > drops:  # the documented limit of the userspace datapath
                long_paths = {one.name for one in streams.opened if _is_to_external_address(packet_of[one.token])}
                silent = [name for name in silent if name not in long_paths]
        if edit.key in site.objects:
            self.bench.put({edit.key: site.objects[edit.key]})
        else:
            self.bench.remove([edit.key])
        self.bench.realised()
        if "another MAC address" in str(warnings):  # the next event does not wait for the neighbors
            shell(self.bench.outside, "ip neighbor flush all")
            shell(self.bench.lab.node("c1"), "ovn-sbctl --all destroy MAC_Binding")
        return [f"{name} has stopped, with the warnings {warnings}" for name in silent]

    def reused_address(self) -> list[str]:
        """A port is replaced while an external machine keeps sending the stream it asked for."""
        model = self.model
        translating = (name for name, spec in model.routers.items() if spec.get("external", {}).get("snat"))
        plain = {name for name in translating if "further" not in model.routers[name]}
        network = next((name for name, spec in model.networks.items() if spec.get("router") in plain), None)
        if network is None:
            return []
        address = model.networks[network]["cidr"].replace("0/24", "77")
        spec = {"network": network, "address": address, "security_groups": "none"}
        with _socket(self.wire.namespaces[OUTSIDE], (PUBLIC["gateway"], 7000)) as server:
            with self._plugged("old", spec) as old:
                client = eventually_sync(partial(_request, old, server), within_s=WITHIN_S)
                eventually_sync(partial(_streams, server, client, old), within_s=WITHIN_S)
            self.bench.remove([("Port", "old")])
            with self._plugged("new", spec) as new:
                eventually_sync(partial(_is_reachable, self.bench, "new"), within_s=WITHIN_S)
                with contextlib.suppress(AssertionError):
                    eventually_sync(lambda: not _streams(server, client, new), within_s=3)
                is_leaked = _streams(server, client, new)
            self.bench.remove([("Port", "new")])
        return [f"the new port in {network} receives the stream of the deleted one"] * is_leaked

    def migration(self) -> list[str]:
        """One guest migrates, and everything must work while its port still has both hosts."""
        if not (packets := self._connections(set(self.model.site.guests))):
            return []
        name = min(self._workloads(packets[0]))
        hosts, spec = [self._host(name), "c1" if self._host(name) == "n1" else "n1"], self.model.ports[name]
        event, nodes = f"migration of {name} to {hosts[1]}", map(self.bench.lab.node, hosts)
        with (
            Streams(self.wire.servers) as streams,
            contextlib.closing(LiveMigration(name, spec["mac"], *nodes)) as migration,
        ):
            found = self._receiving(streams, {name})
            self.bench.put({("Port", name): spec | {"hosts": hosts}})
            self.bench.realised()
            migration.begin()
            migration.switch()
            found += (f"{event}: {each}" for each in streams.silent(within_s=WITHIN_S))
            streams.close()
            return found + self._recheck(event, {name})

    @contextlib.contextmanager
    def _plugged(self, name: str, spec: Spec) -> Iterator[socket.socket]:
        self.bench.put({("Port", name): spec})
        node = self.bench.lab.node(COMPUTE_ONLY)
        shell(self.bench.central(), f"ovenbird port attach {name} --node {COMPUTE_ONLY} --static --wait")
        with _socket(node.path(f"/run/netns/{name}"), ("", 40000)) as opened:
            yield opened
        shell(self.bench.central(), f"ovenbird port detach {name}")

    def _host(self, guest: str) -> str:
        return self.model.site.guests[guest].host


def _socket(namespace: Path, address: tuple[str, int]) -> socket.socket:
    with entered(namespace):
        opened = socket.socket(type=socket.SOCK_DGRAM)
    opened.bind(address)
    opened.settimeout(0.3)
    return opened


def _request(client: socket.socket, server: socket.socket) -> tuple[str, int] | None:
    """Return the address from which the server gets a client's request."""
    client.sendto(b"request", server.getsockname())
    with contextlib.suppress(TimeoutError):
        return server.recvfrom(99)[1]
    return None


def _streams(server: socket.socket, to: tuple[str, int], client: socket.socket) -> bool:
    server.sendto(b"stream", to)
    with contextlib.suppress(TimeoutError):
        return bool(client.recv(99))
    return False


def _is_reachable(bench: Bench, port: str) -> bool:
    return bench.lab.node(COMPUTE_ONLY).run(["ip", "netns", "exec", port, "ping", "-c1", "-W1", PUBLIC["gateway"]]).ok


def _is_to_external_address(packet: Packet) -> bool:
    return packet.sender != OUTSIDE and any(within(packet.target, prefix) for prefix in EXTERNAL_PREFIXES)
