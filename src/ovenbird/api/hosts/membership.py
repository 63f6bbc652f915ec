"""Tells a machine whether its installation is a member of this cluster, and keeps copies from acting for a host."""

import time

from ovenbird.api.hosts.join_schemas import AskMembership, Membership
from ovenbird.controller.hosts import joins
from ovenbird.controller.service import ControllerService
from ovenbird.controller.store.state import DeclaredState
from ovenbird.model.cluster import Database
from ovenbird.model.errors import Refused
from ovenbird.model.objects.kinds import Host
from ovenbird.model.records.membership import Installation, Standing
from ovenbird.model.reports.heartbeat import BOOT_RUNNING_S, is_reporting
from ovenbird.plan.chassis.membership import Records, standing_in


def answer_membership(service: ControllerService, body: AskMembership, address: str) -> Membership:
    """Return the standing of an installation that asks from `address`, and log the return of a removed one."""
    state = service.store.state
    asker = Installation(host=body.host, id=body.id, begins_s=body.begins_s, address=body.address, key=body.key)
    token, removal = state.join_tokens.get(asker.host), joins.removal_of(state, asker)
    join = joins.latest(state, asker.host)
    records = Records(
        is_current=service.store.synced,
        is_declared=state.inventory.spec(Host, asker.host) is not None,
        has_ended=joins.has_ended(state, asker),
        is_rejoining=token is not None and bool(asker.key) and asker.key in (token.key, join.key if join else ""),
        runs_elsewhere=_runs_elsewhere(state, asker.host, body.boot_id),
    )
    standing = standing_in(records)
    if standing is not Standing.REMOVED:
        removal = None
    if removal is not None and not body.is_leaving:
        service.installations.log_return(removal, address)
    answer: Membership = {"standing": standing.value, "cluster_uuid": state.cluster_uuid}
    if removal is not None:
        answer["removal"] = removal
    if records.is_current and standing in (Standing.REMOVED, Standing.UNDECLARED) and (members := _members(state)):
        answer["members"] = list(members)
    return answer


def check_original(state: DeclaredState, name: str, address: str, boot_id: str) -> None:
    """Raise Refused if a request with a host's certificate may come from a copy of its disk."""
    host = state.inventory.spec(Host, name)
    if host is None or (address == host.address and not _runs_elsewhere(state, name, boot_id)):
        return
    raise Refused(
        f"this machine may be a copy of {name}, so it cannot remove {name} from the cluster",
        code="copied_host",
        subject=name,
        evidence=(
            f"another machine is reporting as {name}"
            if address == host.address
            else f"the request came from {address}, but {name} has the address {host.address}"
        ),
        hint=f"only if {name} itself should leave, run `ovenbird host remove {name}` on a central host",
    )


def _runs_elsewhere(state: DeclaredState, name: str, boot_id: str) -> bool:
    node = state.nodes.get(name)
    if node is None:
        return False
    is_other_boot = bool(boot_id and node.boot_id) and boot_id != node.boot_id
    return node.is_duplicated or (is_other_boot and is_reporting(node.age_s(time.time()), BOOT_RUNNING_S))


def _members(state: DeclaredState) -> tuple[str, ...] | None:
    """Return the Raft members according to the leaders' reports, or None unless every database has one."""
    now_s, found = time.time(), list[str]()
    nodes = [node for node in state.nodes.values() if is_reporting(node.age_s(now_s))]
    for database in Database:
        reports = (node.facts.databases.get(database.short) for node in nodes)
        sids = {sid for one in reports if one is not None and one.is_leader for sid in one.members or ()}
        if not sids:
            return None
        found += (f"{database.short}:{sid}" for sid in sorted(sids))
    return tuple(found)
