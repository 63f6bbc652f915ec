"""The phases of a CA rotation: hosts trust both CAs, get certificates from the new one, then drop the old one. Pure.

Every host completes a phase before the next one starts, so any two hosts accept each other at all times.
"""

from collections.abc import Collection, Mapping
from dataclasses import dataclass, field, replace
from enum import IntEnum

from ovenbird.model.lenient_json import from_json
from ovenbird.model.problems import first_few
from ovenbird.model.records.marks import CA_ROTATION_MARK
from ovenbird.model.reports.facts import CertificateReport
from ovenbird.model.untrusted_json import read_object
from ovenbird.plan.operations.progress import Advanced, Finished, Waiting


@dataclass(frozen=True, slots=True, kw_only=True)
class CaRotation:
    """The instruction to the agents: the CAs that all hosts must currently trust."""

    at: str
    """The central host from which the others fetch the CA certificates."""
    trusted: tuple[str, ...]
    """As `CertificateReport.trusted`."""
    new: str = ""
    """The CA that will remain. "" after a rollback, and from early versions, where it is the last to expire."""
    operation: str = ""
    """The ID of the operation; "" if a version without operation records wrote the mark."""


def ca_rotation(marks: Mapping[str, str]) -> CaRotation | None:
    """Return the cluster's CA rotation; None if it still has its first CA."""
    return from_json(CaRotation, read_object(marks.get(CA_ROTATION_MARK, "")))


def is_rotated(certificate: CertificateReport | None, trusted: tuple[str, ...]) -> bool:
    """Whether a host trusts exactly these CAs, and its certificate was issued by the one that signs."""
    return certificate is not None and certificate.trusted == trusted and certificate.signed_by == trusted[0]


class Phase(IntEnum):
    """The phases, in order. A rotation can be rolled back only in the first one."""

    TRUST_BOTH = 1
    REISSUE = 2
    DROP_OLD = 3


@dataclass(frozen=True, slots=True, kw_only=True)
class Rotation:
    """The checkpoint of a rotation. The CAs are named as in `CertificateReport.trusted`."""

    old: str
    new: str
    phase: int = Phase.TRUST_BOTH

    @property
    def trusted(self) -> tuple[str, ...]:
        """The CAs that hosts trust in this phase, with the signing one first."""
        return ((self.old, self.new), (self.new, self.old), (self.new,))[self.phase - 1]


def rotation_of(mark: CaRotation, latest: str = "") -> Rotation:
    """Return the rotation that a mark belongs to. `latest` is the new CA if the mark is too old to name it."""
    new = mark.new or latest or mark.trusted[-1]
    old = next((each for each in mark.trusted if each != new), "")
    phase = Phase.DROP_OLD if not old else Phase.REISSUE if mark.trusted[0] == new else Phase.TRUST_BOTH
    return Rotation(old=old, new=new, phase=phase.value)


def caught_up(rotation: Rotation, mark: CaRotation | None) -> Rotation:
    """Return a rotation in the phase of its mark, if that is later. Going back would lock out hosts."""
    if mark is None or mark.new != rotation.new:
        return rotation
    return replace(rotation, phase=max(rotation.phase, rotation_of(mark).phase))


def is_unfinished(mark: CaRotation | None, certificates: Mapping[str, CertificateReport]) -> bool:
    """Whether the rotation of a mark has left a host that trusts two CAs."""
    if mark is None:
        return False
    behind = any(len(one.trusted) > 1 and one.trusted[0] in mark.trusted for one in certificates.values())
    return len(mark.trusted) > 1 or (behind and mark.new in mark.trusted)


@dataclass(frozen=True, slots=True)
class Publish:
    """Instruct all hosts to trust exactly these CAs."""

    trusted: tuple[str, ...]


@dataclass(frozen=True, slots=True, kw_only=True)
class Observed:
    """What the executor sees."""

    published: tuple[str, ...]
    """The CAs that both the mark and the executor's files name; empty if they differ."""
    keys: Collection[str]
    """The CAs whose keys the executor has."""
    certificates: Mapping[str, CertificateReport | None]
    """The last report of every host."""
    silent: Collection[str] = ()
    """Hosts whose agents are not reporting."""
    clients: Mapping[str, str] = field(default_factory=dict)
    """Client -> the CA of the certificate that it is known to use."""
    single_ca_clients: Mapping[str, str] = field(default_factory=dict)
    """Client -> the CA that it is known to trust, if it can trust only one."""


_GOALS = {
    Phase.TRUST_BOTH: ("trust both CAs", "all hosts trust both CAs"),
    Phase.REISSUE: ("get a certificate from the new CA", "all hosts have certificates from the new CA"),
    Phase.DROP_OLD: ("stop trusting the old CA", "no host trusts the old CA"),
}


def next_step(rotation: Rotation, seen: Observed) -> Publish | Waiting | Advanced | Finished:
    """Return the next step towards the new CA."""
    goal, done = _GOALS[Phase(rotation.phase)]
    if (step := _reach(rotation.trusted, seen, seen.certificates, goal)) is not None:
        return step
    # A client that trusts only the old CA would reject the servers' new certificates. One that cannot trust two has
    # to follow the servers, and keeps its connection until they drop the old CA.
    awaited = {Phase.TRUST_BOTH: seen.clients, Phase.REISSUE: seen.single_ca_clients}.get(Phase(rotation.phase), {})
    if behind := sorted(name for name, ca in awaited.items() if ca != rotation.new):
        return Waiting(
            f"waiting for client {first_few(behind)}: run `ovenbird client renew {behind[0]}`, install the files, "
            f"restart it, and run `ovenbird client confirm {behind[0]}`; or remove the client to lock it out"
        )
    return Finished(done) if rotation.phase == Phase.DROP_OLD else Advanced(done, {"phase": rotation.phase + 1})


def next_rollback_step(rotation: Rotation, seen: Observed) -> Publish | Waiting | Finished:
    """Return the next step back to the old CA. A host that is down has a valid certificate, and follows later."""
    hosts = [name for name in seen.certificates if name not in seen.silent]
    return _reach((rotation.old,), seen, hosts, "drop the new CA") or Finished("the old CA stays in use")


def _reach(trusted: tuple[str, ...], seen: Observed, hosts: Collection[str], goal: str) -> Publish | Waiting | None:
    if missing := [each for each in trusted if each not in seen.keys]:
        return Waiting(f"the key of the CA {missing[0]} is missing; copy ca.pem and ca-key.pem from a central host")
    if seen.published != trusted:
        return Publish(trusted)
    behind = [_label(name, seen) for name in hosts if not is_rotated(seen.certificates[name], trusted)]
    return Waiting(f"waiting for {first_few(behind)} to {goal}") if behind else None


def _label(host: str, seen: Observed) -> str:
    if host in seen.silent:
        return f"{host} (not reporting; if it is permanently lost, run `ovenbird host remove {host}`)"
    report = seen.certificates[host]
    return f"{host} ({report.trouble})" if report is not None and report.trouble else host
