"""`ovenbird cert rotate-ca`: replaces the cluster CA without downtime (`plan.operations.ca_rotation`).

The record names the CAs by fingerprint. The new key waits in a file on the executor until the first phase distributes
it to all central hosts. The hosts' agents follow the mark `:authority` (`agent.access.certificates`).
"""

import asyncio
import json
import logging
import time
from collections.abc import Sequence
from dataclasses import asdict, replace
from pathlib import Path

from ovenbird.controller.hosts import join_tokens
from ovenbird.controller.store.marks import put_mark
from ovenbird.model.errors import Refused
from ovenbird.model.records.clients import read_clients
from ovenbird.model.records.marks import CA_ROTATION_MARK
from ovenbird.model.records.operations import Activity, Kind, Operation, State
from ovenbird.operations.access.certificates import check_can_renew, reported_certificates, select_hosts
from ovenbird.operations.cluster_wide import ClusterWideProcedure
from ovenbird.operations.declared_hosts import signing_ca
from ovenbird.operations.records import READY_S
from ovenbird.pki.ca import CertificateAuthority, are_pair, read_certificate
from ovenbird.pki.certificate_renewal import short_fingerprint
from ovenbird.pki.key_files import delete_staged_cas, read_cas, read_staged_ca, stage_ca, write_cas
from ovenbird.plan.operations.ca_rotation import (
    CaRotation,
    Observed,
    Phase,
    Publish,
    Rotation,
    ca_rotation,
    caught_up,
    is_unfinished,
    next_rollback_step,
    next_step,
    rotation_of,
)
from ovenbird.plan.operations.progress import Failed, Finished, Step, Waiting

AUTHORITY_STEP = "authority.step"
_REQUEST = Operation(kind=Kind.ROTATE_CA, activity=Activity.ROTATE_CA)

_log = logging.getLogger(__name__)


class RotateCa(ClusterWideProcedure):
    """Rotates the CA."""

    kind = Kind.ROTATE_CA

    async def request(self, own: CertificateAuthority | None) -> Operation:
        """Start a rotation to the operator's `own` CA or to a generated one, or join the rotation in progress."""
        service = self.service
        await service.store.ready(READY_S)
        hosts, current = select_hosts(service, ""), signing_ca(service.cluster)
        if (running := self.open_operation()) is not None and running.state is State.RUNNING:
            self._check_same_ca(own, self._rotation(running))
            return running
        self.records.check_conflicts(Activity.ROTATE_CA)
        check_can_renew(service, hosts)
        if (mark := self._unfinished()) is not None:
            self.check_not_begun_elsewhere(_REQUEST, mark.at)
            resumed = self._resumed(mark)
            self._check_same_ca(own, self._rotation(resumed))
            return await self.records.start(resumed)
        if own is not None and are_pair(own.key, current.certificate):
            hint = "a renewed CA certificate must have a new key"
            raise Refused("the cluster CA already uses this key", code="same_authority", hint=hint)
        return await self._start(current, own)

    async def _start(self, current: CertificateAuthority, own: CertificateAuthority | None) -> Operation:
        new = own or CertificateAuthority.new(self.service.cluster.name, time.strftime("%Y-%m-%d", time.gmtime()))
        rotation = Rotation(old=_name(current), new=_name(new))
        # With the CA among the arguments, a simultaneous request for another CA conflicts instead of joining.
        request = replace(_REQUEST, arguments={"ca": rotation.new} if own else {}, checkpoint=asdict(rotation))
        checked = self.records.hosts()
        await asyncio.to_thread(stage_ca, self._keys, rotation.new, new)
        try:
            started = await self.records.start(request, checked=checked)
        except Refused:
            delete_staged_cas(self._keys, rotation.new)
            raise
        if started.checkpoint.get("new") != rotation.new:
            delete_staged_cas(self._keys, rotation.new)
        return started

    def _check_same_ca(self, own: CertificateAuthority | None, rotation: Rotation) -> None:
        new = self._authorities(rotation).get(rotation.new)
        if own is not None and (new is None or not are_pair(own.key, new.certificate)):
            hint = "wait for it with `ovenbird operation wait`, or abort it; then repeat this command"
            raise Refused("a rotation to a different CA is in progress; nothing was changed", code="busy", hint=hint)

    async def advance(self, operation: Operation) -> Step:
        """Publish the CAs of the current phase, and wait until all hosts have followed."""
        rotation = self._rotation(operation)
        authorities = await asyncio.to_thread(self._authorities, rotation)
        is_key_lost = rotation.new not in authorities
        rolls_back = rotation.phase == Phase.TRUST_BOTH and (operation.state is State.ABORTING or is_key_lost)
        seen = await self._observe(operation, tuple(authorities))
        step = (next_rollback_step if rolls_back else next_step)(rotation, seen)
        if isinstance(step, Publish):
            await self._publish(operation, rotation, [authorities[name] for name in step.trusted])
            return Waiting("")
        if not isinstance(step, Finished):
            return step
        if rolls_back:
            return step if operation.state is State.ABORTING else _key_lost()
        users = sorted(name for name, each in self.service.store.state.access.items() if each.expires_s > time.time())
        return replace(step, result={"people": users})

    async def _observe(self, operation: Operation, keys: tuple[str, ...]) -> Observed:
        own = tuple(map(_name, await asyncio.to_thread(read_cas, self._keys)))
        mark, reported = self._mark(), reported_certificates(self.service)
        is_mine = mark is not None and (mark.at, mark.operation) == (self.service.node, operation.id)
        hosts = [host.name for host in self.service.cluster.hosts]
        clients = read_clients(self.service.store.state.marks)
        return Observed(
            published=own if mark is not None and is_mine and mark.trusted == own else (),
            keys=keys,
            certificates={name: reported.get(name) for name in hosts},
            silent=[name for name in hosts if not self.records.is_reporting(name)],
            clients={each.name: each.certificate.ca for each in clients},
            single_ca_clients={each.name: each.only_trusted_ca for each in clients if each.only_trusted_ca},
        )

    async def _publish(self, operation: Operation, rotation: Rotation, trusted: Sequence[CertificateAuthority]) -> None:
        """Write the mark first: a host that has the CAs of a later phase than the mark would be sent back."""
        store, names, before = self.service.store, tuple(map(_name, trusted)), self._mark()
        new = rotation.new if rotation.new in names else ""
        if new and (before is None or before.new != new):  # a stolen token must not get a certificate of the new CA
            await store.write(lambda: join_tokens.delete(store.state, store.state.join_tokens.values()))
        text = json.dumps(asdict(CaRotation(at=self.service.node, trusted=names, new=new, operation=operation.id)))
        comment = f"set the trusted CAs to {', '.join(names)}"
        await store.write(lambda: put_mark(store.state, CA_ROTATION_MARK, text, comment))
        await asyncio.to_thread(write_cas, self._keys, *trusted)
        delete_staged_cas(self._keys)
        _log.warning(AUTHORITY_STEP, extra={"trusted": names})

    def check_abort(self, operation: Operation) -> None:
        """Refuse once hosts or clients may have certificates from the new CA."""
        rotation, clients = self._rotation(operation), read_clients(self.service.store.state.marks)
        if issued := [each.name for each in clients if (each.renewed or each.certificate).ca == rotation.new]:
            raise Refused(
                f"aborting the CA rotation would lock out {', '.join(issued)}, whose certificate is from the new CA",
                code="too_late",
                subject=operation.id,
                hint="complete the rotation, or remove these clients and add them again after the abort",
            )
        if rotation.phase != Phase.TRUST_BOTH:
            raise Refused(
                "the CA rotation cannot be aborted: the new CA is already issuing certificates",
                code="too_late",
                subject=operation.id,
                evidence=operation.waiting,
                hint="bring back or remove the hosts that it is waiting for; then rotate again if you need another CA",
            )

    def can_take_over(self, operation: Operation) -> bool:
        """Wait for an executor that is only down, because the rotation needs every host."""
        if self.is_central(operation.executor) and operation.state is not State.ABORTING:
            return False
        return self._is_best_executor(self._rotation(operation).new)

    def _is_best_executor(self, new: str) -> bool:
        """Whether this host has the key of the new CA, or has that of the old one while no host has the new one."""
        reported = reported_certificates(self.service)
        signing = {name: one for name, one in reported.items() if one.signs and self.records.is_reporting(name)}
        return self.service.node in ([name for name, one in signing.items() if new in one.trusted] or signing)

    def _resumed(self, mark: CaRotation) -> Operation:
        own = [] if mark.new else read_cas(self._keys)
        latest = max(own, key=lambda each: read_certificate(each.certificate).ends_s or 0, default=None)
        return replace(_REQUEST, checkpoint=asdict(rotation_of(mark, _name(latest) if latest else "")))

    def _unfinished(self) -> CaRotation | None:
        mark = self._mark()
        return mark if is_unfinished(mark, reported_certificates(self.service)) else None

    def _rotation(self, operation: Operation) -> Rotation:
        rotation = Rotation(**operation.checkpoint)
        if operation.state is State.ABORTING:  # a step that ended during the abort has not changed the mark yet
            rotation = replace(rotation, phase=min(rotation.phase, Phase.TRUST_BOTH.value))
        return caught_up(rotation, self._mark())

    def _authorities(self, rotation: Rotation) -> dict[str, CertificateAuthority]:
        """Return the CAs whose keys this host has, by name."""
        staged = read_staged_ca(self._keys, rotation.new)
        return {_name(each): each for each in (*read_cas(self._keys), *([staged] if staged else []))}

    def _mark(self) -> CaRotation | None:
        return ca_rotation(self.service.store.state.marks)

    @property
    def _keys(self) -> Path:
        return Path(self.service.cluster.tls)


def _name(authority: CertificateAuthority) -> str:
    return short_fingerprint(authority.certificate)


def _key_lost() -> Failed:
    message = "the key of the new CA was lost before it reached another central host; the old CA stays in use"
    return Failed(Refused(message, code="key_lost", hint="run the same command again").to_json())
