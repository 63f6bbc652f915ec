"""`host replace`: replaces a central host with a new machine without losing quorum.

A host that is down is removed first, because a dead member plus one that is still joining would cost the quorum. A host
that is up is removed last, so that the cluster can tolerate a failure throughout.
"""

from dataclasses import replace
from typing import cast

from ovenbird.central.databases.probes import probe_voters
from ovenbird.controller.hosts import join_tokens, removal
from ovenbird.controller.store.event_log import current_requester
from ovenbird.model.cluster import Database
from ovenbird.model.errors import Refused
from ovenbird.model.manifests.declared_cluster import objects_from_cluster
from ovenbird.model.manifests.documents import Document
from ovenbird.model.objects.kinds import Host, Port
from ovenbird.model.records.operations import Activity, Kind, Operation
from ovenbird.model.replies import Replaced
from ovenbird.operations.declared_hosts import declared_cluster, signing_ca
from ovenbird.operations.hosts.join import TOKEN_LIFETIME_S, check_host_name, create_join_token
from ovenbird.operations.hosts.removal import HostRemoval, is_deleted
from ovenbird.operations.records import READY_S
from ovenbird.pki.tokens import Purpose, Scope
from ovenbird.plan.operations.conflicts import conflict_error
from ovenbird.plan.operations.progress import Advanced, Finished, Step, Waiting
from ovenbird.plan.operations.removal import DELETED, MEMBERS, REMOVED, STARTED, is_removing
from ovenbird.plan.operations.replacement import (
    check_succession,
    check_successor,
    inherit,
    inherited,
    join_command,
    not_inherited,
)
from ovenbird.plan.raft.quorum import Liveness
from ovenbird.plan.raft.removal import is_voting

JOINED = "joined"
"""Key in the checkpoint: the successor serves all databases and has inherited the settings."""


class HostReplacement(HostRemoval):
    """The replacement of a central host: a removal, and before or after it the wait for the successor."""

    async def begin(self, old: str, new: str, *, dry_run: bool, force: bool) -> tuple[Operation | None, Replaced]:
        """Start or join a replacement. Return it, unless this is a dry run, and its expected result.

        Only this result has the join command: its token is a secret, so a repeated request creates a new one.
        """
        if self.service.cluster.declared:
            await self.service.store.ready(READY_S)
        settings, checked = check_succession(self._hosts(including=old), old, new), self.records.hosts()
        needs_token = not dry_run and self._spec(new) is None
        if needs_token or not self.service.cluster.declared:
            self._check_can_invite()
        operation = None if dry_run else await self.rejoin(Kind.REPLACE_HOST, old, force=force, new=new)
        if operation is not None:
            operation = await self._remove_first_if_down(operation)
        else:
            request = await self._request(old, new, settings, force=force)
            if dry_run:
                result = cast("Replaced", request.result) | {"dry_run": True}
                if "left" in result:
                    result["left"] = result["left"] | {"dry_run": True}
                return None, result
            operation = await self.records.start(request, checked=checked)
        result = cast("Replaced", dict(operation.result))
        if not needs_token:
            return operation, result
        invited = await create_join_token(self.service, new, TOKEN_LIFETIME_S, Scope(Purpose.HOST, settings.roles))
        return operation, {**result, "join": join_command(invited["token"], settings)}

    async def next_step(self, operation: Operation) -> Step:
        """Run the next step of the removal, or wait for the successor."""
        old, state = operation.host, self.service.store.state
        if not is_deleted(operation) and (settings := self._spec(old)) is not None:
            if removal.settings_of(state, old) != settings:
                await self.service.store.write(lambda: removal.save(self.service.store.state, old, settings))
        elif not is_deleted(operation) and STARTED not in operation.checkpoint:
            return Advanced("", {STARTED: True}, {"old_lives": False})  # another command has removed it
        if is_removing(operation):
            step = await super().next_step(operation)
            if not isinstance(step, Finished):
                return step
            # While it only waits for a machine to be installed, it must not block anything.
            return Advanced(step.text, {REMOVED: True}, {"old_removed": True}, activity=Activity.REMOVE_DOWN_HOST)
        if JOINED not in operation.checkpoint:
            return await self._await_successor(operation)
        await self.service.store.write(lambda: removal.forget(self.service.store.state, old))
        return Finished(f"{operation.arguments['new']} has replaced {old}")

    async def undo(self, operation: Operation) -> None:
        """Also revoke the join token. The settings of a removed host are kept for a replacement by another name."""
        await super().undo(operation)
        store, new = self.service.store, operation.arguments["new"]
        if self._spec(new) is None and (token := store.state.join_tokens.get(new)) is not None:
            await store.write(lambda: join_tokens.delete(store.state, [token]))
        if self._spec(operation.host) is not None:
            await store.write(lambda: removal.forget(store.state, operation.host))

    def _spec(self, name: str) -> Host | None:
        return self.service.store.inventory.spec(Host, name)

    def _hosts(self, including: str) -> dict[str, Host]:
        """Return the settings of all hosts, and the saved ones of a host that a replacement has already removed."""
        cluster = declared_cluster(self.service) if self.service.cluster.declared else self.service.cluster
        saved = removal.settings_of(self.service.store.state, including)
        hosts = {key.name: spec for key, spec in objects_from_cluster(cluster).items() if isinstance(spec, Host)}
        return hosts if saved is None else {including: saved, **hosts}

    def _check_can_invite(self) -> None:
        signing_ca(self.service.cluster)
        if (by := current_requester.get()) is not None and by.address:
            raise Refused(
                "a replacement creates a join token, so it is allowed only on a central host",
                code="central_only",
                subject=by.name,
                hint="run the command as root on a central host",
            )

    async def _request(self, old: str, new: str, settings: Host, *, force: bool) -> Operation:
        """Return the request for a new replacement. Raises UserError or Refused."""
        check_host_name(new)
        for each in self.records.all():
            if each.is_open and each.kind is Kind.REPLACE_HOST and (each.host == old or each.arguments["new"] == new):
                raise conflict_error(each)
        expected = self._spec(new) or Host(address=settings.address, roles=settings.roles, uplinks=settings.uplinks)
        request = Operation(
            kind=Kind.REPLACE_HOST,
            activity=Activity.REMOVE_DOWN_HOST,
            host=old,
            arguments={"new": new, "force": force},
            checkpoint={STARTED: True, DELETED: True, MEMBERS: {}, REMOVED: True},
            result={"old": old, "new": new, "old_lives": False, "old_removed": False, "join": ""}
            | self._inheritance(old, settings, inherit(settings, expected)),
        )
        if (host := await self.declared_host(old)) is None:
            return replace(request, result={**request.result, "removed": [], "dry_run": False, "old_removed": True})
        leaving = await self.checks.observe(host)
        is_up = is_voting(leaving.removals)
        request = replace(
            request,
            activity=leaving.activity,
            checkpoint={} if is_up else {STARTED: True},
            result={**request.result, "old_lives": is_up},
        )
        return await self.preflight(request, leaving)

    async def _remove_first_if_down(self, operation: Operation) -> Operation:
        """Change the order if the old host has failed since. Only a repeated command does: it may just be rebooting."""
        host = await self.declared_host(operation.host)
        if STARTED in operation.checkpoint or host is None or not (await self.checks.observe(host)).is_down:
            return operation
        return await self.records.update(
            operation.id,
            lambda now: replace(
                now,
                activity=Activity.REMOVE_DOWN_HOST,
                needs_operator=False,
                checkpoint={**now.checkpoint, STARTED: True},
                result={**now.result, "old_lives": False},
            ),
        )

    async def _await_successor(self, operation: Operation) -> Step:
        old, new = operation.host, operation.arguments["new"]
        if self._spec(new) is None:
            text = f"waiting for {new} to join; `ovenbird host replace {old} {new}` prints a new join command"
            return Waiting(text, needs_operator=True)
        check_successor(old, new, self._spec(new))
        if not await self._is_serving(new) or (joined := self._spec(new)) is None:
            return Waiting(f"waiting for {new} to become a member of all databases")
        settings = removal.settings_of(self.service.store.state, old) or joined
        # It has these settings already, unless it joined before the replacement began or through an older version.
        if (successor := inherit(settings, joined)) != joined:
            await self.service.store.apply([Document("Host", new, successor)])
        return Advanced(f"{new} has joined", {JOINED: True, STARTED: True}, self._inheritance(old, settings, successor))

    async def _is_serving(self, name: str) -> bool:
        if self.service.cluster.is_active_backup:
            return self.records.is_reporting(name)
        voters = await probe_voters(self.service.cluster, self.layout)
        return all(
            any(voter.host == name and voter.life is Liveness.UP for voter in voters.get(database, ()))
            for database in Database
        )

    def _inheritance(self, old: str, settings: Host, successor: Host) -> dict[str, list[str]]:
        ports = self.service.store.inventory.of_kind("Port").items()
        pinned = [name for name, port in ports if isinstance(port.spec, Port) and old in port.spec.hosts]
        lacking = not_inherited(settings, successor, pinned, has_fencing=self.service.cluster.is_active_backup)
        return {"inherited": inherited(settings, successor), "not_inherited": list(lacking)}
