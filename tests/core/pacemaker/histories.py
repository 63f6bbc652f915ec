"""A simulated site with active-backup databases, and a search through all short histories of its faults.

Hosts decide with `decide_promotion`, changes are acknowledged by `safety`, and promotions are checked by the OCF agent
itself. Only ovsdb-server, Pacemaker and the disks are simulated. A round stands for one check of every agent.
"""

import copy
import os
import subprocess
import tempfile
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field, replace
from functools import cache
from itertools import product
from pathlib import Path

from ovenbird.plan.databases import terms
from ovenbird.plan.databases.lineage import Lineage
from ovenbird.plan.databases.terms import Confirmation, Copy, NbPosition, Safety, StoredTerm
from ovenbird.plan.pacemaker import promotion
from ovenbird.plan.pacemaker.promotion import Archive, Bar, Follow, Hold, ListStandbys, Memory, Patience, PromotionState
from ovenbird.plan.pacemaker.record import ReplicaStatus, Term

AGENT = Path(__file__).parents[3] / "packaging/ocf-databases"
PATIENCE = Patience(stalled=2, excluded=2, settled=3)
SETTLED = 9
"""Rounds after which nothing changes any more."""
FAULTS = ("power", "partition", "cut_replication", "freeze", "stop_agent", "crash", "damage", "damage_late")
FAULTS += ("revert_far", "revert_near")
"""Each happens to one host. The first five are undone by a repetition."""
EVENTS = ("switch_over", "blackout")
Step = tuple[str, str, int]
"""A fault, its host, and the rounds that follow."""


class Violation(AssertionError):
    """A history has broken a promise."""


@cache
def is_superseded(bar: int, latest: int) -> bool:
    """Ask the OCF agent. The arguments are relative to the number in the host's record."""
    with tempfile.TemporaryDirectory() as root:
        updater = f"""#!/bin/sh
            case $1 in *barred) echo 'name="b" host="h1" value="{5 + bar}"' ;;
            *) echo 'name="s" host="h2" value="- {5 + latest} h2 h2"' ;; esac"""
        files = {"etc/corosync/corosync.conf": "", "var/lib/ovenbird/term": "5 h1 h1\n", "attrd_updater": updater}
        for name, text in files.items():
            Path(root, name).parent.mkdir(parents=True, exist_ok=True)
            Path(root, name).write_text(text)
            Path(root, name).chmod(0o755)
        env = {"PATH": f"{root}:{os.environ['PATH']}", "OCF_RESKEY_root": root, "OCF_RESKEY_CRM_meta_on_node": "h1"}
        return subprocess.run([AGENT, "is-superseded"], env=env, check=False).returncode == 0


@dataclass(frozen=True)
class Disk:
    record: Term = field(default_factory=Term)
    copy: Copy = field(default_factory=Copy)
    changes: frozenset[int] = frozenset()
    is_damaged: bool = False


@dataclass
class Machine:
    """A host. A power loss resets everything but its disk."""

    disk: Disk = field(default_factory=Disk)
    is_on: bool = True
    has_agent: bool = True
    is_frozen: bool = False
    missed_checks: int = 0
    is_apart: bool = False
    is_cut: bool = False
    """Whether only its connections to the other hosts' databases are down."""
    believes_in_quorum: bool = True
    acts: bool = False
    has_lease: bool = False
    source: str = ""
    followed: int = 0
    says_it_replicates: bool = False
    is_receiving: bool = False
    beat: int = 0
    bar: int = 0
    score: int | None = None
    standing: ReplicaStatus | None = None
    memory: Memory = field(default_factory=Memory)
    prepared: tuple[Term, StoredTerm] | None = None

    @property
    def runs(self) -> bool:
        return self.is_on and not self.is_frozen

    @property
    def serves(self) -> bool:
        return self.runs and self.acts and self.has_lease and not self.disk.is_damaged


class SimulatedHosts:
    """It begins healthy, with h1 active. Without a witness, both hosts of a partition keep their quorum."""

    checks_files = True
    """Whether a host checks a file before it starts a server."""
    has_several_faults = False

    def __init__(self, count: int = 2, *, has_witness: bool = True) -> None:
        self.has_witness = has_witness
        self.hosts = {f"h{number}": Machine(is_on=number == 1) for number in range(1, count + 1)}
        self.hosts["h1"].disk = Disk(record=Term().next("h1"))
        self.serial = 0
        self.pending: dict[str, tuple[int, Lineage]] = {}
        self.acknowledged = self.archived = self.at_risk = frozenset[int]()
        """`at_risk` are the changes that may be lost by design."""
        self.unguarded = frozenset[int]()
        """The changes of a standby that could not act when another host's disk failed: its servers reconnect."""
        self.blind: dict[str, int] = {}
        """A host whose disk has lost changes -> the number in its record before that."""
        self.run(3)
        far = {name: host.disk for name, host in self.hosts.items()}
        for name in ("h1", "h1", "h1", "h1", *list(self.hosts)[1:]):  # each boot of h1 begins a term
            self.power(name)
            self.run(3)
        self.run(SETTLED)
        self.snapshots = {"far": far, "near": {name: host.disk for name, host in self.hosts.items()}}
        self.run(2)

    def after(self, step: Step) -> SimulatedHosts:
        site = copy.copy(self)
        site.hosts = {name: copy.copy(host) for name, host in self.hosts.items()}
        site.pending, site.blind = dict(self.pending), dict(self.blind)
        fault, host, rounds = step
        getattr(site, fault)(*filter(None, [host]))
        site.run(rounds)
        return site

    # Faults.

    def power(self, name: str) -> None:
        self.hosts[name] = Machine(disk=self.hosts[name].disk, is_on=not self.hosts[name].is_on)
        self.pending.pop(name, None)

    def blackout(self) -> None:
        for name, host in self.hosts.items():
            self.hosts[name] = Machine(disk=host.disk)
        self.pending.clear()

    def partition(self, name: str) -> None:
        self.hosts[name].is_apart ^= True

    def cut_replication(self, name: str) -> None:
        self.hosts[name].is_cut ^= True

    def freeze(self, name: str) -> None:
        self.hosts[name].is_frozen ^= True

    def stop_agent(self, name: str) -> None:
        self.hosts[name].has_agent ^= True
        self.hosts[name].memory = Memory()

    def crash(self, name: str) -> None:
        """Restart a server, which empties the ephemeral columns."""
        host = self.hosts[name]
        emptied = dict.fromkeys(host.disk.copy.confirmations, Confirmation(term="", position=0, listed=0, beat=0))
        host.disk = replace(host.disk, copy=replace(host.disk.copy, confirmations=emptied))
        self._detach(host)

    def damage(self, name: str, snapshot: str = "far") -> None:
        """Crash a server whose file has a bad record near its beginning."""
        record = self.hosts[name].disk.record
        self._lose(name, replace(self.snapshots[snapshot][name], record=record, is_damaged=self.checks_files))
        self.crash(name)

    def damage_late(self, name: str) -> None:
        """Crash a server whose file has a bad record in the first healthy term."""
        self.damage(name, "near")

    def revert_far(self, name: str) -> None:
        """Revert a disk to when h1 was active alone, two terms earlier."""
        self._revert(name, "far")

    def revert_near(self, name: str) -> None:
        """Revert a disk to a moment of the first healthy term."""
        self._revert(name, "near")

    def _revert(self, name: str, snapshot: str) -> None:
        self._lose(name, self.snapshots[snapshot][name])
        self.hosts[name] = Machine(disk=self.hosts[name].disk, is_on=False)
        self.run(1)
        self.hosts[name] = Machine(disk=self.hosts[name].disk)

    def _lose(self, name: str, disk: Disk) -> None:
        """Replace a disk. What no other host has is gone."""
        self.blind[name] = self.hosts[name].disk.record.number
        self.hosts[name].disk = disk
        self.pending.pop(name, None)
        self.acknowledged &= self._stored()

    def switch_over(self) -> None:
        for name, host in self.hosts.items():
            if host.serves and any(one.score for other, one in self._together(name).items() if other != name):
                self._demote(host)
                self._promote_best(banned=name)
                return

    def heal(self) -> None:
        for name, host in self.hosts.items():
            if not host.is_on:
                self.power(name)
            host.has_agent, host.is_frozen, host.is_apart, host.is_cut = True, False, False, False
        self.run(SETTLED, writes=False)

    # The hosts.

    def run(self, rounds: int, *, writes: bool = True) -> None:
        for _ in range(rounds):
            for name, host in self.hosts.items():
                if host.runs and host.has_agent and host.missed_checks:  # Corosync needs longer after a thaw
                    self._check(name, host)
                host.missed_checks = host.missed_checks + 1 if host.is_frozen else 0
                if self.blind and (host.is_frozen or not host.has_agent):
                    self.unguarded |= host.disk.changes
            self._pacemaker()
            for name, host in self.hosts.items():
                if writes and host.serves and name not in self.pending:
                    self._write(name, host)
            self._replicate()
            for name, host in self.hosts.items():
                if host.runs and host.has_agent:
                    self._check(name, host)
            for name, host in self.hosts.items():  # a partitioned host learns late that it has no quorum
                host.believes_in_quorum = self._has_quorum(name)
            self._replicate()

    def _together(self, name: str) -> dict[str, Machine]:
        """Return the members of a running host's Corosync partition."""
        if self.hosts[name].is_apart:
            return {name: self.hosts[name]}
        return {other: one for other, one in self.hosts.items() if one.runs and not one.is_apart}

    def _has_quorum(self, name: str) -> bool:
        if len(self.hosts) > 2:
            return len(self._together(name)) > 1
        return not (self.has_witness and self.hosts[name].is_apart)

    def _write(self, name: str, host: Machine) -> None:
        self.serial += 1
        written = replace(host.disk.copy, revision=host.disk.copy.revision + 1)
        host.disk = replace(host.disk, copy=written, changes=host.disk.changes | {self.serial})
        self.pending[name] = self.serial, written.lineage

    def _replicate(self) -> None:
        for name, host in self.hosts.items():
            source = self.hosts.get(host.source)
            is_reachable = source is not None and host.runs and host.source in self._together(name)
            host.is_receiving = is_reachable and source.serves and not (host.is_cut or source.is_cut)
            if host.is_receiving:  # a server reconnects to its source, and takes whatever that has
                host.disk = replace(source.disk, record=host.disk.record)
                host.says_it_replicates = True
                if host.has_agent:
                    host.beat += 1
                    confirmations = {
                        **source.disk.copy.confirmations,
                        name: host.disk.copy.confirmation(name, host.beat),
                    }
                    source.disk = replace(source.disk, copy=replace(source.disk.copy, confirmations=confirmations))
        for name, (change, lineage) in tuple(self.pending.items()):
            host = self.hosts[name]
            if host.serves and terms.safety(lineage, host.disk.copy, self.hosts) is Safety.SAFE:
                self._acknowledge(name, change)
        self.acknowledged -= self.unguarded - self._stored()
        if lost := self.acknowledged - self._stored():
            raise Violation(f"the changes {sorted(lost)} were overwritten without an archive")

    def _acknowledge(self, name: str, change: int) -> None:
        del self.pending[name]
        self.acknowledged |= {change}
        is_split = not self.has_witness and len(self._together(name)) < sum(one.is_on for one in self.hosts.values())
        if is_split or self.acknowledged - self.hosts[name].disk.changes:
            self.at_risk |= {change}

    def _stored(self) -> frozenset[int]:
        return self.archived.union(*(host.disk.changes for host in self.hosts.values()))

    def _check(self, name: str, host: Machine) -> None:
        together = self._together(name)
        seen = PromotionState(
            host=name,
            record=host.disk.record,
            others={other: one.standing for other, one in together.items() if other != name and one.standing},
            copy=host.disk.copy,
            has_majority=host.believes_in_quorum,
            is_active=host.acts,
            is_serving=host.acts and not host.disk.is_damaged,
            followed=host.followed,
            replicates=host.says_it_replicates,
            is_receiving=host.is_receiving,
            bars={other: one.bar for other, one in together.items()},
            damaged=("ovenbird",) if host.disk.is_damaged else (),
            missed_checks=host.missed_checks,
            has_lost_lease=host.acts and not host.has_lease,
        )
        step = promotion.decide_promotion(seen, host.memory, PATIENCE)
        record = step.status.term
        host.disk, host.prepared = replace(host.disk, record=record), None
        host.standing, host.score, host.memory = step.status, step.score, step.memory
        if promotion.may_prepare_term(seen, record):
            host.prepared = record, self._next_term(name, record.number + 1)
        for action in step.actions:
            self._take(name, host, action)

    def _take(self, name: str, host: Machine, action: promotion.Action) -> None:
        own = host.disk.copy
        match action:
            case Archive():
                self.archived |= host.disk.changes
            case Follow(number, source):
                host.source, host.followed, host.says_it_replicates = source, number, False
            case Hold():
                self._detach(host)
            case Bar(other, number):
                self.hosts[other].bar = number
            case ListStandbys(hosts):
                standbys = {other: own.term.standbys.get(other, own.position + 1) for other in hosts}
                term = replace(own.term, standbys=standbys, changes=own.term.changes + 1)
                host.disk = replace(host.disk, copy=replace(own, terms=(*own.terms[:-1], term)))
            case _:
                self._begin(host, self._next_term(name, host.disk.record.number))

    def _next_term(self, name: str, number: int) -> StoredTerm:
        self.serial += 1
        return self.hosts[name].disk.copy.next_term(f"{self.serial:08x}", number, name, NbPosition())

    def _begin(self, host: Machine, term: StoredTerm) -> None:
        own = host.disk.copy
        host.disk = replace(host.disk, copy=Copy(terms=(*own.kept_terms(term.number), term), revision=own.revision))

    def _detach(self, host: Machine) -> None:
        host.source, host.followed, host.says_it_replicates = "", 0, False

    # Pacemaker and the OCF agent.

    def _pacemaker(self) -> None:
        active = [name for name, host in self.hosts.items() if host.acts]
        for name in active:
            host = self.hosts[name]
            rivals = [one for other, one in self._together(name).items() if other != name and one.acts]
            is_successor = host.serves and (host.score or 0) > promotion.ACTIVE_SCORE
            # With equal scores, it may keep either host.
            is_outscored = any((one.score or 0) >= (host.score or 0) + (not host.has_lease) for one in rivals)
            if host.is_frozen:
                host.has_lease = False
            elif is_outscored and is_successor and all(self._has_replaced(host, one) for one in rivals):
                raise Violation(f"{name} was demoted in favor of a host without a lease")
            elif (
                is_outscored
                or host.score is None
                or host.disk.is_damaged
                or not host.believes_in_quorum
                or (not host.has_lease and not rivals)
            ):
                self._demote(host)
        for host in self.hosts.values():
            if host.runs and not host.believes_in_quorum:  # it stops the resource
                self._demote(host)
                self._detach(host)
        self._promote_best()

    def _has_replaced(self, host: Machine, former: Machine) -> bool:
        return not former.has_lease and former.disk.record.number < host.disk.record.number

    def _demote(self, host: Machine) -> None:
        host.acts, host.has_lease, host.prepared = False, False, None
        host.standing = ReplicaStatus(term=host.disk.record)
        self.pending = {name: each for name, each in self.pending.items() if self.hosts[name] is not host}

    def _promote_best(self, banned: str = "") -> None:
        for name in sorted(self.hosts, key=lambda name: -(self.hosts[name].score or 0)):
            host, together = self.hosts[name], self._together(name)
            # The takeover delay outlasts the lease of a host that has lost its quorum.
            is_free = not any(one.acts for one in together.values())
            is_free &= not (self.has_witness and any(one.serves for one in self.hosts.values()))
            if host.runs and host.score and name != banned and is_free and self._has_quorum(name):
                self._promote(name, host)

    def _promote(self, name: str, host: Machine) -> None:
        record = host.disk.record
        latest = max((one.standing.term.number for one in self._together(name).values() if one.standing), default=0)
        relative = (max(-1, min(1, number - record.number)) for number in (host.bar, latest))
        self._detach(host)
        if host.prepared is None or host.prepared[0] != record or host.disk.is_damaged or is_superseded(*relative):
            host.score = None
            return
        self._begin(host, host.prepared[1])
        host.disk, host.prepared = replace(host.disk, record=promotion.next_record(*host.prepared)), None
        host.acts = host.has_lease = True
        host.standing = ReplicaStatus(term=host.disk.record, is_active=True)
        host.score = promotion.ACTIVE_SCORE + host.disk.record.number
        self._judge_promotion(name)

    # The promises.

    def _judge_promotion(self, name: str) -> None:
        """A host may lack a change only if a disk fault or a split brain has hidden it from all hosts in reach."""
        missing = self.acknowledged - self.at_risk - self.hosts[name].disk.changes
        peers = (one for one in self._together(name).values() if one.has_agent and one.memory != Memory())
        in_reach = frozenset[int]().union(*(one.disk.changes for one in peers if not one.disk.is_damaged))
        if missing and not (self.blind and missing.isdisjoint(in_reach - self.unguarded)):
            raise Violation(f"{name} was promoted without the acknowledged changes {sorted(missing)}")
        if self.blind.get(name, 0) <= self.hosts[name].disk.record.number or len(self.blind) > 1:
            self.at_risk |= missing  # otherwise, a standby that knows the later term makes it step down

    def judge_recovery(self) -> None:
        """Once all faults are over, one host is active with every change, and the others can take over."""
        site = self.after(("heal", "", 0))
        active = [host for host in site.hosts.values() if host.serves]
        if not active and any(host.disk.is_damaged for host in site.hosts.values()) and self.has_several_faults:
            return  # an operator must choose a copy
        if len(active) != 1 or not all(host.score for host in site.hosts.values()):
            raise Violation(f"no recovery: { ({name: str(host.standing) for name, host in site.hosts.items()}) }")
        if missing := site.acknowledged - site.at_risk - active[0].disk.changes:
            raise Violation(f"the acknowledged changes {sorted(missing)} are lost")
        if not self.has_several_faults and self.has_witness and self.acknowledged - active[0].disk.changes:
            raise Violation("a single fault has lost an acknowledged change")


def steps_of(site: SimulatedHosts, faults: Sequence[str], rounds: Sequence[int]) -> list[Step]:
    targets = [(fault, name) for fault in faults for name in ([""] if fault in EVENTS else site.hosts)]
    return [(*target, count) for target, count in product(targets, rounds)]


def violations(site: SimulatedHosts, steps: Sequence[Step], depth: int, before: tuple[Step, ...] = ()) -> Iterator[str]:
    """Yield a description of each history of up to `depth` steps that breaks a promise."""
    for step in steps:
        history = (*before, step)
        try:
            later = site.after(step)
            later.has_several_faults = bool(before)
            later.judge_recovery()
        except Violation as violation:
            yield f"{violation}: {history}"
            continue
        if depth > 1:
            yield from violations(later, steps, depth - 1, history)
