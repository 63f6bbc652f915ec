"""`ovenbird cert encrypt`: enables TLS in a plain TCP cluster with a cluster file (`plan.operations.encryption`).

Hosts without keys follow the mark `:encryption` (`agent.access.encryption`).
"""

import asyncio
import json
import time
from dataclasses import asdict, replace

from ovenbird.central.databases.probes import first_unsettled_member
from ovenbird.controller.hosts.join_tokens import store_token
from ovenbird.controller.store.marks import drop_mark, put_mark
from ovenbird.controller.store.records import JoinTokenRecord
from ovenbird.install.encryption import begin, uses_cluster_file
from ovenbird.model.cluster import Cluster
from ovenbird.model.errors import Problem, Refused
from ovenbird.model.manifests.declared_cluster import objects_from_cluster
from ovenbird.model.manifests.documents import Document
from ovenbird.model.objects.kinds import Key
from ovenbird.model.problems import first_few
from ovenbird.model.records.marks import ENCRYPTION_MARK, MAINTENANCE_MARK
from ovenbird.model.records.operations import Activity, Kind, Operation, State
from ovenbird.model.replies import Progress
from ovenbird.operations.access.certificates import reported_certificates
from ovenbird.operations.cluster_wide import (
    COMMITTED,
    RESTARTING,
    TO_DECLARED_HOSTS,
    ClusterWideProcedure,
    announcement,
    not_started,
)
from ovenbird.operations.databases.maintenance import maintenance_step
from ovenbird.operations.declared_hosts import declared_cluster, signing_ca
from ovenbird.operations.records import READY_S
from ovenbird.pki.ca import fingerprint
from ovenbird.pki.certificate_renewal import short_fingerprint
from ovenbird.pki.key_files import CA_KEY
from ovenbird.pki.tokens import hash_secret, new_secret
from ovenbird.plan.operations.encryption import (
    ENCRYPTED,
    AwaitCertificates,
    Encrypt,
    Restart,
    TlsMigration,
    next_step,
    tls_migration,
)
from ovenbird.plan.operations.progress import Advanced, Failed, Finished, Requirements, Step, Waiting
from ovenbird.plan.status.certificates import replace_ca_hint

TOKEN_LIFETIME_S = 24 * 3600
RETRY_RESTART_S = 5.0
_REQUEST = Operation(kind=Kind.ENCRYPT, activity=Activity.ENCRYPT)


class EnableTls(ClusterWideProcedure):
    """Migrates a cluster to TLS and declared hosts."""

    kind = Kind.ENCRYPT

    async def request(self, *, dry_run: bool) -> Operation | Progress:
        """Start or join the migration, unless there is nothing to do or this is a dry run."""
        service, cluster = self.service, self.service.cluster
        await service.store.ready(READY_S)
        if (running := self.records.running(_REQUEST)) is not None:
            return not_started(f"the migration to TLS is in progress: operation {running.id}") if dry_run else running
        if cluster.declared and cluster.tls:
            return await self._request_rest(dry_run=dry_run)
        if cluster.tls or cluster.is_active_backup or cluster.declared:
            raise _unsupported_error(cluster)
        if (offer := self._offer()) is not None:
            self.check_not_begun_elsewhere(_REQUEST, offer.at)
        hosts = [host.name for host in cluster.hosts]
        message = f"the agent on this host does not use {self.layout.cluster_file}"
        own = [] if uses_cluster_file(self.layout) else [Problem(message=message)]
        await self.records.preflight(_REQUEST, Requirements(reporting=hosts, same_version=True), own)
        if why := await first_unsettled_member(cluster, service.node, self.layout):
            raise Refused(f"the databases are not healthy: {why}", code="not_ready", subject=cluster.name)
        if dry_run:
            return not_started(
                f"{len(hosts)} hosts would get certificates, and {len(cluster.centrals)} central hosts "
                "would switch their databases to TLS"
            )
        return await self.records.start(replace(_REQUEST, checkpoint={"hosts": hosts}))

    async def _request_rest(self, *, dry_run: bool) -> Operation | Progress:
        """Resume a migration that has no open record."""
        plain = self.service.cluster.unencrypted
        if not plain and self._offer() is None:
            return not_started(ENCRYPTED, is_over=True)
        signing_ca(self.service.cluster)  # raises Refused on a host without the CA key
        await self.records.preflight(_REQUEST, Requirements())
        if dry_run:
            return not_started(f"{len(plain)} central hosts still use plain TCP; run the same command to resume")
        return await self.records.start(self._resumed())

    async def advance(self, operation: Operation) -> Step:
        """Run the next step."""
        service = self.service
        if operation.state is State.ABORTING:
            return Finished("nothing was changed")
        if not service.cluster.declared:
            return await self._begin(operation)
        if service.store.inventory.get(Key("Cluster", service.cluster.name)) is None:
            return Waiting("converting the cluster file to declared objects")
        cluster = declared_cluster(service)
        if cluster != service.cluster:
            return RESTARTING
        authority = signing_ca(cluster).certificate
        name = short_fingerprint(authority)
        certified = [host for host, one in reported_certificates(service).items() if one.signed_by == name]
        unsettled = await first_unsettled_member(cluster, service.node, self.layout)
        match step := next_step(cluster, certified, operation.checkpoint.get("restarted", ()), unsettled):
            case AwaitCertificates(hosts):
                await self._issue_tokens(hosts)
                await self._publish(operation, cluster, authority)
                return Waiting(f"issuing certificates to {first_few([self._label(host) for host in hosts])}")
            case Restart(host):
                return await self._restart(operation, host)
            case Encrypt(host):
                return await self._encrypt(operation, cluster, host)
            case Finished():
                await service.store.write(
                    lambda: drop_mark(service.store.state, ENCRYPTION_MARK, "enabled TLS on all databases")
                )
        return step

    async def _begin(self, operation: Operation) -> Step:
        """Create the CA and this host's keys. The agent then restarts with declared hosts."""
        cluster, host = self.service.cluster, self.service.cluster.host(self.service.node)
        assert host is not None
        text = f"{host.name}: creating the cluster CA and this host's certificate"
        if (step := announcement(operation, text, commits=True)) is not None:
            return step
        if uses_cluster_file(self.layout):
            await asyncio.to_thread(begin, cluster, host, self.layout)
        return RESTARTING

    async def _issue_tokens(self, hosts: tuple[str, ...]) -> None:
        store, now_s = self.service.store, int(time.time())
        for name in hosts:
            there = store.state.join_tokens.get(name)
            if there is None or there.expires_s < now_s:
                # A used token is only extended: it stays reserved for the key of the interrupted host.
                used = there if there is not None and there.key else None
                fresh = used or JoinTokenRecord(host=name, secret=hash_secret(new_secret()), expires_s=0)
                fresh = replace(fresh, expires_s=now_s + TOKEN_LIFETIME_S)
                await store.write(lambda: store_token(store.state, fresh))  # noqa: B023

    async def _publish(self, operation: Operation, cluster: Cluster, authority: str) -> None:
        """Instruct the hosts without keys to fetch them from this host."""
        store, host = self.service.store, cluster.host(self.service.node)
        assert host is not None
        removed = tuple(name for name in operation.checkpoint["hosts"] if cluster.host(name) is None)
        offer = TlsMigration(
            at=host.name,
            address=host.address,
            authority=fingerprint(authority),
            removed=removed,
            operation=operation.id,
        )
        await store.write(
            lambda: put_mark(store.state, ENCRYPTION_MARK, json.dumps(asdict(offer)), "issuing host certificates")
        )

    def _label(self, host: str) -> str:
        """Return a host without a valid certificate, with the reason if there is one."""
        report = reported_certificates(self.service).get(host)
        if not self.records.is_reporting(host):
            return f"{host} (not reporting; if it is permanently lost, run `ovenbird host remove {host}`)"
        if report is not None and report.serial:
            return f"{host} (it has a certificate from another CA. {replace_ca_hint(host)})"
        return f"{host} ({report.trouble})" if report is not None else host

    async def _restart(self, operation: Operation, host: str) -> Step:
        step = await maintenance_step(self.service, self.layout, f"{operation.id}-{host}", host, restarts=True)
        if isinstance(step, Failed):
            await asyncio.sleep(RETRY_RESTART_S)
            store, comment = self.service.store, f"retrying the database restart on {host}"
            await store.write(lambda: drop_mark(store.state, MAINTENANCE_MARK, comment))
            return Waiting(f"retrying: {step.error.get('message')}")
        if isinstance(step, Waiting):
            return step
        restarted = [*operation.checkpoint.get("restarted", ()), host]
        return Advanced(f"{host}: database servers restarted with TLS keys", {"restarted": restarted})

    async def _encrypt(self, operation: Operation, cluster: Cluster, host: str) -> Step:
        text = f"{host}: database members are rejoining with TLS"
        if self.is_central(host) and (step := announcement(operation, text)) is not None:
            return step
        key, left = Key("Cluster", cluster.name), tuple(name for name in cluster.unencrypted if name != host)
        spec = objects_from_cluster(replace(cluster, unencrypted=left))[key]
        await self.service.store.apply([Document(key.kind, key.name, spec)])
        return RESTARTING

    def check_abort(self, operation: Operation) -> None:
        """Refuse once a host may have left its cluster file."""
        if operation.checkpoint.get(COMMITTED):
            raise Refused(
                "the migration to TLS cannot be aborted: hosts cannot return to plain TCP and their cluster files",
                code="too_late",
                subject=operation.id,
                evidence=operation.waiting,
                hint="the cluster works in every phase; bring back or remove the hosts that it is waiting for",
            )

    def can_take_over(self, operation: Operation) -> bool:
        """Wait for an executor that is only down. After its removal, prefer a host that has the CA key."""
        if operation.state is State.ABORTING:
            return True
        others = [one for name, one in reported_certificates(self.service).items() if self.is_central(name)]
        is_able = self._has_ca_key() or not any(one.signs for one in others)
        return is_able and not self.is_central(operation.executor)

    def _resumed(self) -> Operation:
        offer, hosts = self._offer(), [host.name for host in self.service.cluster.hosts]
        earlier = {"hosts": [*hosts, *offer.removed], "restarted": list(offer.restarted)} if offer else {}
        return replace(_REQUEST, checkpoint={COMMITTED: True, "hosts": hosts, **earlier})

    def _has_ca_key(self) -> bool:
        return self.service.cluster.declared and (self.layout.keys / CA_KEY).exists()

    def _offer(self) -> TlsMigration | None:
        return tls_migration(self.service.store.state.marks)


def _unsupported_error(cluster: Cluster) -> Refused:
    return Refused(
        f"the databases of {cluster.name} already use TLS, with certificates that you manage yourself"
        if cluster.tls
        else f"TLS cannot be enabled on the active-backup databases of {cluster.name} while the cluster is running",
        code="own_keys" if cluster.tls else "has_backups",
        subject=cluster.name,
        hint=TO_DECLARED_HOSTS,
    )
