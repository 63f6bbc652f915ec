"""The state that the hosts of active-backup databases exchange through Pacemaker node attributes.

A host's attributes disappear when it leaves. All methods raise `OvenbirdError`.
"""

import re

from ovenbird.pacemaker.status import query_pacemaker
from ovenbird.plan.pacemaker.promotion import PromotionDecision
from ovenbird.plan.pacemaker.record import ReplicaStatus, read_replica_status
from ovenbird.process.command import CommandFailed, run

STANDING = "ovenbird-standing"
BARRED = "ovenbird-barred"
"""The term in which a host must not be promoted. The active host sets it, and it outlasts that host."""
RECEIVED = "ovenbird-received"
"""The last handover marker that all replicas of a host have."""
REACH = "ovenbird-management"
SCORE = "master-ovenbird-databases"
"""The attribute in which crm_master(8) stores the resource's promotion score."""
_NO_QUORUM = 106
"""Exit status of crm_node(8)."""
_NO_SUCH_ATTRIBUTE = (78, 105)
"""Exit status of attrd_updater(8) in Pacemaker 2.1.5, and in later releases."""
_VALUE = re.compile(r'host="([^"]*)" value="([^"]*)"')


class PeerAttributes:
    """Reads and sets the attributes through this host's Pacemaker."""

    async def standings(self) -> dict[str, ReplicaStatus]:
        """Return the published state of each online host."""
        return {host: read_replica_status(value) for host, value in (await _values(STANDING)).items()}

    async def publish(self, standing: ReplicaStatus) -> None:
        """Publish this host's state to the other hosts."""
        await _set_private(STANDING, str(standing))

    async def bars(self) -> dict[str, int]:
        """Return the term in which each barred host must not be promoted."""
        return await _numbers(BARRED)

    async def set_bar(self, host: str, number: int) -> None:
        """Bar another host from promotion in a term, or with 0 lift its bar."""
        await _set_private(BARRED, str(number), f"--node={host}")

    async def publish_received(self, marker: str) -> None:
        """Publish the handover marker that this host's replicas have."""
        await _set_private(RECEIVED, marker or "-")

    async def reach(self) -> dict[str, int]:
        """Return how well each online host is connected to the management network."""
        return await _numbers(REACH)

    async def publish_reach(self, reach: int | None) -> None:
        """Publish or withdraw that for this host."""
        await _set_private(REACH, "-" if reach is None else str(reach))

    async def has_majority(self) -> bool:
        """Whether this host has Corosync quorum."""
        try:
            return (await run("crm_node", "--quorum")).strip() == "1"
        except CommandFailed as error:
            if error.status != _NO_QUORUM:
                raise
            return False

    async def unfenced(self) -> frozenset[str]:
        """Return the offline hosts that Pacemaker has yet to fence."""
        report = await query_pacemaker()
        return frozenset(report.unclean if report and report.is_fencing else ())

    async def cancel_wait_for_all(self) -> None:
        """Cancel Corosync's wait_for_all after a cold start, so that this host gets quorum without the others."""
        await run("corosync-cmapctl", "-s", "quorum.cancel_wait_for_all", "u8", "1")

    async def scores(self) -> dict[str, int]:
        """Return the promotion score of each host that may be promoted."""
        return await _numbers(SCORE)

    async def set_score(self, score: int | None) -> None:
        """Set this host's promotion score, or delete it to forbid promotion."""
        await run("attrd_updater", f"--name={SCORE}", *(("--delete",) if score is None else (f"--update={score}",)))

    async def is_published(self, host: str, step: PromotionDecision) -> bool:
        """Whether pacemaker-attrd has a host's state, and the CIB has its score."""
        query = ("--query", f"--node={host}", "--lifetime=reboot", f"--name={SCORE}", "--default=-", "--quiet")
        score, standings = (await run("crm_attribute", *query)).strip(), await self.standings()
        return score == ("-" if step.score is None else str(step.score)) and standings.get(host) == step.status

    async def refresh_cib(self) -> None:
        """Write the attributes to the CIB again, which an unchanged value does not."""
        await run("attrd_updater", "--refresh")


async def _values(name: str) -> dict[str, str]:
    return dict(_VALUE.findall(await run("attrd_updater", f"--name={name}", "--query", "--all")))


async def _numbers(name: str) -> dict[str, int]:
    try:
        return {host: int(value) for host, value in (await _values(name)).items() if value.isdecimal()}
    except CommandFailed as error:
        if error.status not in _NO_SUCH_ATTRIBUTE:
            raise
        return {}


async def _set_private(name: str, value: str, *options: str) -> None:
    """Set a private node attribute. Unlike a normal attribute, it does not trigger Pacemaker's scheduler."""
    await run("attrd_updater", f"--name={name}", f"--update={value}", "--private", *options)
