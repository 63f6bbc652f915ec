"""A status is consistent although the central hosts change while it is taken."""

from dataclasses import replace

from tests.daemons.site import cluster_of

from ovenbird.central.databases.probes import probe_members, with_raft_membership
from ovenbird.model.cluster import Database
from ovenbird.model.reports.raft_status import Member, RaftStatus


async def test_member_on_a_host_that_became_central_during_the_probes_is_listed() -> None:
    after = cluster_of(3)
    before, added = replace(after, hosts=after.hosts[:2]), after.hosts[2]
    listed = Member(nickname="3333", sid="3333", address=after.raft_remote(added, Database.NB))

    views = await with_raft_membership(await probe_members(before), after, {Database.NB: RaftStatus(members=(listed,))})

    assert [one.sid for view in views for one in view.listed or ()] == ["3333"]
