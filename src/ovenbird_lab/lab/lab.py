"""A lab is a complete cluster on one machine. Each node is a set of namespaces that runs the production agent.

Creating and repairing a lab are the same operation: `up` inspects the current state and starts whatever is missing.
This module must only affect resources that are listed in the lab's state file (`ovenbird_lab.lab.state`).
"""

import contextlib
import shutil
import signal
from collections.abc import Callable, Collection, Iterable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from functools import partial
from pathlib import Path

from ovenbird.model.cluster import Role
from ovenbird.model.errors import Degraded, Refused, Timeout, UserError
from ovenbird_lab.lab import boot, joining, outside, pacemaker, partition, throttling, upstream, wiring
from ovenbird_lab.lab import node as nodes
from ovenbird_lab.lab.bonds import create_bond
from ovenbird_lab.lab.node import Node
from ovenbird_lab.lab.process import Process, boot_id
from ovenbird_lab.lab.state import ROOT, State, StateFile
from ovenbird_lab.lab.topology import (
    BOND_MEMBERS,
    FABRIC,
    OUTSIDE,
    ROUTED_INTERFACE,
    TUNNEL_INTERFACE,
    UNDERLAY_INTERFACE,
    UPLINK_INTERFACE,
    LabSpec,
)
from ovenbird_lab.lab.wiring import OUTSIDE_SWITCH, UNDERLAY_SWITCH, VethPair

Progress = Callable[[str], None]
_DEATH_TIMEOUT_S = 20.0


def _no_progress(_line: str) -> None:
    return None


class Lab:
    """One lab on this machine. Use `create` for a new lab and `open` for an existing one."""

    def __init__(self, file: StateFile, spec: LabSpec) -> None:
        self.name = spec.name
        self.spec = spec
        self.file = file
        self.nodes: dict[str, Node] = {node.name: Node(node.name, node, file) for node in spec.nodes}
        """The nodes that run agents, in the order of the spec."""
        self.outside = Node(OUTSIDE, None, file)
        """The upstream host, which is outside the cluster and acts as the upstream router."""
        self.fabric = Node(FABRIC, None, file)
        """The namespace that contains the switches."""

    @classmethod
    def open(cls, name: str, *, root: Path = ROOT) -> Lab:
        """Return an existing lab. Raises `UserError` if there is no lab with that name."""
        file = StateFile(name, root=root)
        return cls(file, file.require().spec)

    @classmethod
    def create(cls, spec: LabSpec, *, agents: bool = True, root: Path = ROOT, progress: Progress = _no_progress) -> Lab:
        """Create the lab that `spec` describes, or repair it if it exists; see `up`.

        Without `agents`, the nodes are bare hosts until `start_cluster`.
        Raises `Refused` if a lab with that name has a different topology.
        """
        if spec.is_active_backup:
            pacemaker.require()
        file = StateFile(spec.name, root=root)
        with file.locked():
            state = file.read()
            if state is None:
                file.write(State(spec=spec, boot=boot_id(), agents=agents))
            elif state.spec == replace(spec, cluster_file=True):
                spec = state.spec  # older versions created every lab with a cluster file
            elif state.spec != spec:
                raise Refused(
                    f"lab {spec.name} already exists with a different topology",
                    code="lab_differs",
                    subject=spec.name,
                    evidence=f"its nodes are {', '.join(node.name for node in state.spec.nodes)}"
                    + ("; it has no cluster file" if spec.cluster_file and state.spec.declared else ""),
                    hint=f"remove it with `ovenbird lab down --name {spec.name}`, or choose another name",
                )
            lab = cls(file, spec)
            lab._up(progress)
        return lab

    @property
    def current(self) -> LabSpec:
        """The spec with the nodes' current addresses."""
        now = tuple(replace(each, address=self.nodes[each.name].address) for each in self.spec.nodes)
        return replace(self.spec, nodes=now)

    def up(self, *, progress: Progress = _no_progress) -> None:
        """Boot the nodes that are off, start missing agents, and join missing hosts. Link faults stay active."""
        with self.file.locked():
            self._up(progress)

    def start_cluster(self, *, without: Collection[str] = ()) -> None:
        """Build the cluster of a lab that was created without agents. The nodes in `without` stay bare hosts."""
        with self.file.locked():
            with self.file.change() as state:
                state.agents = True
            if without:
                self._join([node for node in self.nodes.values() if node.name not in without], _no_progress)
            else:
                self._up(_no_progress)

    def join(self, name: str) -> None:
        """Join a running node that has left the cluster or lost its disk, and start its agent."""
        with self.file.locked():
            self._join([self.node(name)], _no_progress)

    def power_on(self, name: str, *, agent: bool = True) -> bool:
        """Boot one node and, with `agent`, start its agent. Return False if it was already on."""
        with self.file.locked():
            node = self.node(name)
            if node.is_up:
                return False
            if not self.fabric.is_up:
                raise Refused(
                    "the lab's switches are not running", subject=self.name, hint=f"ovenbird lab up --name {self.name}"
                )
            self._boot([node], _no_progress, agents=agent)
            return True

    def power_off(self, name: str) -> bool:
        """Power off a node: kill all its processes at once and keep its disk. Return False if it was already off.

        The links are cut first, except those of a central node. Its peers therefore see its connections close.
        """
        with self.file.locked():
            return self._power_off(self.node(name))

    def replace_disk(self, name: str) -> None:
        """Erase /var/lib of a node that is off. Its /etc, including its keys, and its logs are kept."""
        with self.file.locked():
            node = self.node(name)
            if node.is_up:
                raise Refused(
                    f"the disk of {name} cannot be replaced while the node is on", code="node_on", subject=name
                )
            (node.directory / boot.VOLUME).unlink(missing_ok=True)
            shutil.rmtree(node.disk("/var/lib"))

    def node(self, name: str) -> Node:
        """Return a node by name, including the upstream host. Raises `UserError`."""
        found = self.outside if name == OUTSIDE else self.nodes.get(name)
        if found is None:
            have = ", ".join([*self.nodes, OUTSIDE])
            raise UserError(f"lab {self.name} has no node {name}", subject=name, hint=f"nodes: {have}")
        return found

    def central_sockets(self) -> list[Path]:
        """Return the host-side paths of the API sockets of the running central nodes."""
        return [node.path("/run/ovenbird/api.sock") for node in self.running_centrals()]

    def running_centrals(self) -> list[Node]:
        """Return the central nodes that are powered on."""
        return [node for node in self.nodes.values() if node.spec and Role.CENTRAL in node.spec.roles and node.is_up]

    def veth_pairs(self, node: Node) -> list[VethPair]:
        """Return the veth pairs that connect a node to the switches."""
        if node.spec is None:
            link_veths = [wiring.routed_link_veths(link)[1] for link in self.spec.routed_links]
            return [VethPair(node=node.name, interface="eth0", switch=OUTSIDE_SWITCH), *link_veths]
        veths = [
            VethPair(node=node.name, interface=UNDERLAY_INTERFACE, switch=UNDERLAY_SWITCH, mtu=self.spec.underlay_mtu)
        ]
        if node.spec.has_uplink and not self.spec.one_card:
            veths.append(VethPair(node=node.name, interface=UPLINK_INTERFACE, switch=OUTSIDE_SWITCH))
        if node.spec.bond:
            veths.append(VethPair(node=node.name, interface=BOND_MEMBERS[1], switch=wiring.SECOND_SWITCH))
        if self.spec.tunnel_network:
            veths.append(replace(veths[0], interface=TUNNEL_INTERFACE, switch=wiring.TUNNEL_SWITCH))
        link = self.spec.routed_link(node.name)
        if link is not None:
            veths.append(wiring.routed_link_veths(link)[0])
        return veths

    def _up(self, progress: Progress) -> None:
        everyone = [self.outside, *self.nodes.values()]
        booted = self.file.require().whole
        for node in (self.fabric, *everyone):
            if node.is_up and node.name not in booted:
                progress(f"{node.name} did not finish booting; restarting it")
                self._power_off(node)
        if not self.fabric.is_up:
            running = [node for node in everyone if node.is_up]
            if running:  # their interfaces were destroyed with the switches, so they must reboot
                progress("the switches are not running; power-cycling every node")
                for node in running:
                    self._kill(node)
        if self.spec.encrypted and not self.spec.declared:
            boot.issue_certificates({name: node.directory for name, node in self.nodes.items()}, self.spec)
        self._boot([node for node in everyone if not node.is_up], progress)
        if self.file.require().agents:
            self._start_agents(progress)
        if self.spec.routed and upstream.start(self.outside):
            progress("restarted BIRD on the upstream host")

    def _start_agents(self, progress: Progress) -> None:
        started = [node.name for node in self.nodes.values() if self._has_cluster(node) and nodes.start_agent(node)]
        if started:
            self._forget_faults(("kill",), started)
            progress(f"restarted the agent on {', '.join(started)}")
        if outsiders := [node for node in self.nodes.values() if not self._has_cluster(node)]:
            self._join(outsiders, progress)

    def _has_cluster(self, node: Node) -> bool:
        """Whether a running node has all that its agent needs."""
        return not self.spec.declared or (joining.is_member(node) and node.name not in self.file.require().joining)

    def _join(self, outsiders: list[Node], progress: Progress) -> None:
        """Add running nodes to the cluster, after creating it if the lab is new."""
        with self.file.change() as state:
            state.joining |= {node.name for node in outsiders}
        cluster, is_new = self.current.cluster(), not state.bootstrapped
        centrals = [self.nodes[host.name] for host in cluster.centrals]
        if is_new:
            joining.init(centrals[0], cluster)
        central = joining.await_api(
            centrals[:1] if is_new else [c for c in centrals if c.is_up and self._has_cluster(c)]
        )
        if is_new:
            progress(f"{central.name} created the cluster")
        joining.join(outsiders, central, cluster, lambda node: progress(f"{node.name} joined the cluster"))
        joining.apply_settings(outsiders, central, cluster, is_new=is_new)
        with self.file.change() as state:
            state.bootstrapped = True
            state.joining -= {node.name for node in outsiders}
        for node in outsiders:
            nodes.start_agent(node)
        joining.await_configuration([central, *outsiders])

    def _boot(self, off: list[Node], progress: Progress, *, agents: bool = True) -> None:
        """Boot nodes in parallel, together with the fabric if it is not running."""
        fresh_fabric = not self.fabric.is_up
        ended = ("power-off", "disk-replaced", "stop", "kill", "cpu-quota", "disk-stall")
        self._forget_faults(ended, [node.name for node in off])
        with ThreadPoolExecutor(max_workers=4) as pool:
            if fresh_fabric:
                _for_each_node(pool, self._start, [self.fabric, *off])
                fabric = self.fabric.require_init()
                has_bonds = any(node.bond for node in self.spec.nodes)
                wiring.build_switches(fabric, self.spec.routed_links, joined=self.spec.one_card, has_bonds=has_bonds)
                partition.apply(fabric, self.file.require().faults)
                self._mark_booted(self.fabric)
            else:
                _for_each_node(pool, self._start, off)
                fabric = self.fabric.require_init()
                wiring.unplug(fabric, [veth for node in off for veth in self.veth_pairs(node)])
            wiring.plug(fabric, [(veth, node.require_init()) for node in off for veth in self.veth_pairs(node)])
            cut = partition.cut_ports(self.file.require().faults)
            for port in (veth.port for node in off for veth in self.veth_pairs(node) if veth.port in cut):
                wiring.set_port(fabric, port, up=False)
            for node in _for_each_node(pool, partial(self._finish, agent=agents), off):
                progress(f"{node.name} is on ({self._describe(node)})")

    def _forget_faults(self, kinds: Iterable[str], names: Iterable[str]) -> None:
        """Remove the faults that have ended because the node was booted or its agent was started."""
        with self.file.change() as state:
            gone = {(kind, name) for kind in kinds for name in names}
            state.faults = [item for item in state.faults if (item["kind"], item.get("node")) not in gone]

    def _start(self, node: Node) -> Node:
        state = self.file.require()
        node.directory.mkdir(parents=True, exist_ok=True)

        def record(init: Process) -> None:
            with self.file.change() as changed:
                changed.inits[node.name] = init
                changed.whole.discard(node.name)

        if node.name != FABRIC:
            boot.write(node.directory, node.name, self.current)
        first_central = self.spec.cluster().centrals[0].name
        if node.name == first_central and not (state.bootstrapped or self.spec.declared):
            # Record this first: a crash in between then leaves a cluster that waits, not one that is created twice.
            with self.file.change() as changed:
                changed.bootstrapped = True
            boot.permit_bootstrap(node.directory)
        if node.spec is not None and Role.CENTRAL in node.spec.roles:
            boot.make_volume(node.directory)
            if self.spec.is_active_backup:
                pacemaker.write(node.directory, self.spec)
        boot.start_init(node.name, node.directory, record=record)
        return node

    def _finish(self, node: Node, *, agent: bool) -> Node:
        """Configure the addresses of a booted node and start its agent."""
        init = node.require_init()
        if node.spec is None:
            outside.configure(node, self.spec.outside)
            if self.spec.routed:
                upstream.configure(node, self.spec.routed_links, self.spec.cluster().bfd)
            self._mark_booted(node)
            return node
        addresses = {UNDERLAY_INTERFACE: [f"{node.address}/{self.spec.underlay_prefix_length}"]}
        if address := self.spec.tunnel_address(node.name):
            addresses[TUNNEL_INTERFACE] = [f"{address}/{self.spec.tunnel_network.partition('/')[2]}"]
        if (link := self.spec.routed_link(node.name)) is not None:
            addresses[ROUTED_INTERFACE] = [f"{link.address}/{link.prefix_length}"]
        wiring.configure(init, [(veth.interface, addresses.get(veth.interface, [])) for veth in self.veth_pairs(node)])
        if node.spec.bond:
            create_bond(node, node.spec.bond)
        if self.spec.is_active_backup and Role.CENTRAL in node.spec.roles:
            pacemaker.start(node)
        if agent and self.file.require().agents and self._has_cluster(node):
            nodes.start_agent(node)
        self._mark_booted(node)
        return node

    def _mark_booted(self, node: Node) -> None:
        with self.file.change() as state:
            state.whole.add(node.name)

    def _describe(self, node: Node) -> str:
        if node.spec is None:
            return ", ".join(item.address for item in self.spec.outside)
        return f"{'+'.join(sorted(role.value for role in node.spec.roles))}, {node.address}"

    def _power_off(self, node: Node) -> bool:
        if not node.is_up:
            return False
        fabric = None if node is self.fabric else self.fabric.init
        if fabric is not None and not (node.spec and Role.CENTRAL in node.spec.roles):
            wiring.disconnect(fabric, self.veth_pairs(node))  # the kernel would forward until all processes have exited
        self._kill(node)
        if fabric is not None:
            wiring.unplug(fabric, self.veth_pairs(node))
        return True

    def _kill(self, node: Node) -> None:
        init = node.init
        if init is None:
            return
        throttling.release(init, node.directory)
        launchers = [each.parent for each in node.processes() if each.state == "T" and each != init]
        init.signal(signal.SIGKILL)
        for launcher in filter(None, launchers):  # a stopped nsenter(1) would never reap its child
            launcher.signal(signal.SIGCONT)
        if not init.wait_gone(timeout_s=_DEATH_TIMEOUT_S):
            raise Timeout(
                f"the processes of {node.name} did not exit", subject=node.name, evidence=f"init pid {init.pid}"
            )


def remove(name: str, *, root: Path = ROOT) -> bool:
    """Remove a complete or partly created lab. Return False if it did not exist. Idempotent."""
    file = StateFile(name, root=root)
    if not file.directory.exists():
        return False
    with file.locked():
        known = file.processes()
        keeper, inits = known or (None, {})
        _kill_all([keeper] if keeper else [])  # first, so that it does not heal faults during the removal
        for node, init in inits.items():
            throttling.release(init, file.directory / "nodes" / node)
        _kill_all(inits.values())
        existed = known is not None
        _remove_directory(file, existed)
    with contextlib.suppress(OSError):
        root.rmdir()  # succeeds only if no lab is left
    return existed


def _kill_all(inits: Iterable[Process]) -> None:
    alive = [init for init in inits if init.signal(signal.SIGKILL)]
    for init in alive:
        if not init.wait_gone(timeout_s=_DEATH_TIMEOUT_S):
            raise Timeout(
                f"process {init.pid} did not exit", evidence=f"state {init.state!r}", hint="run the command again"
            )


def _remove_directory(file: StateFile, known: bool) -> None:
    contents = {path.name for path in file.directory.iterdir()}
    ours = {"lock", "state.json", "state.new", "keeper.log", "nodes", "faults"}
    if not known and contents - {"lock", "state.new"}:
        raise Refused(
            f"{file.directory} is not a lab: it has no state file",
            code="not_a_lab",
            subject=file.name,
            evidence=f"it contains {', '.join(sorted(contents))}",
            hint="inspect the directory and remove it manually if it is not needed",
        )
    mounted = [line for line in _mount_points() if Path(line).is_relative_to(file.directory)]
    if mounted or contents - ours:
        raise Refused(
            f"{file.directory} contains files or mounts that do not belong to the lab",
            code="foreign_content",
            subject=file.name,
            evidence=", ".join([*mounted, *sorted(contents - ours)]),
            hint="remove them first",
        )
    for tree in sorted(contents & {"nodes", "faults"}):
        try:
            shutil.rmtree(file.directory / tree)
        except OSError as error:
            raise Degraded(
                f"the processes of lab {file.name} have exited, but its files could not be removed",
                subject=file.name,
                evidence=f"{error.filename}: {error.strerror}",
                hint="run the command again",
            ) from error
    # Remove the state file and the lock last, so that a repeated `down` can finish an interrupted removal.
    for last in ("keeper.log", "state.new", "state.json", "lock"):
        (file.directory / last).unlink(missing_ok=True)
    with contextlib.suppress(OSError):  # another command may be waiting for the lock; it will remove the directory
        file.directory.rmdir()


def _mount_points() -> list[str]:
    lines = Path("/proc/self/mounts").read_text(errors="replace").splitlines()
    return [line.split()[1] for line in lines]


def _for_each_node(pool: ThreadPoolExecutor, act: Callable[[Node], Node], targets: Iterable[Node]) -> list[Node]:
    """Run an action on nodes in parallel. If some fail, wait for the rest and then raise the first error."""
    futures = [pool.submit(act, target) for target in targets]
    errors = [future.exception() for future in futures]
    for error in errors:
        if error is not None:
            raise error
    return [future.result() for future in futures]
