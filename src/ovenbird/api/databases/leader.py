"""The endpoint with which the central hosts agree that a database's leader is dead (ADR 0068)."""

from functools import partial

from starlette.requests import Request

from ovenbird.api.http.boundary import NOT_FOUND
from ovenbird.api.http.calls import Call, Permission
from ovenbird.central.databases.consistency import is_inconsistent
from ovenbird.central.databases.probes import local_raft_status
from ovenbird.central.raft.early_election import opinion_path
from ovenbird.central.raft.leader_probe import examine_leader
from ovenbird.model.cluster import Database
from ovenbird.model.errors import Unavailable, UserError
from ovenbird.model.layout import Layout
from ovenbird.model.reports.raft_status import LeaderOpinion
from ovenbird.ovsdb import OvsdbError

OPINION_S = 10.0


def leader_call(layout: Layout) -> Call:
    """Return the endpoint."""
    by_name = {database.short: database for database in Database}

    async def leader(request: Request) -> LeaderOpinion:
        """Probe the Raft leader of the database `nb`, `sb` or `ovenbird` from this host.

        The central hosts ask each other before an early election.
        """
        if (name := request.path_params["name"]) not in by_name:
            raise UserError(f'unknown database "{name}"', code=NOT_FOUND, hint=f"valid databases: {', '.join(by_name)}")
        status = partial(local_raft_status, layout, by_name[name])
        try:
            return await examine_leader(status, lambda own: is_inconsistent(layout, by_name[name], own.sid))
        except OvsdbError as error:
            message = f"this host has no Raft member of {name} that responds"
            raise Unavailable(message, subject=name, evidence=str(error), hint="run `ovenbird status`") from error

    # A shared response could make a host wait for two rounds of probes.
    return Call(opinion_path("{name}"), leader, Permission.MONITOR, timeout_s=OPINION_S, is_personal=True)
