"""What a client of NB needs after each change of the cluster."""

from dataclasses import replace

import pytest

from ovenbird.model.records.clients import Certificate, DatabaseClient, Servers, read_clients
from ovenbird.model.records.marks import CLIENT_MARK
from ovenbird.plan.status.clients import ClientSite, needs

DAY_S = 86400
SERVERS = Servers(addresses=("10.0.0.1", "10.0.0.2", "10.0.0.3"), cluster_ids={"nb": "n1", "sb": "s1"})
OLD = Certificate(ca="old", begins_s=0, ends_s=730 * DAY_S)
CLIENT = DatabaseClient(name="incus", sources=("10.0.5.0/28",), databases=("nb",), certificate=OLD, servers=SERVERS)
SITE = ClientSite(servers=SERVERS, trusted=("old",), now_s=DAY_S)


@pytest.mark.parametrize(
    ("change", "expected"),
    [
        ({}, []),
        ({"now_s": 720 * DAY_S}, [("client.certificate", True)]),
        ({"trusted": ("old", "new"), "next_ca": "new"}, [("client.certificate", False)]),
        ({"trusted": ("new",)}, [("client.certificate", True)]),
        ({"trusted": ()}, []),
        ({"servers": replace(SERVERS, addresses=SERVERS.addresses[::-1])}, []),
        ({"servers": replace(SERVERS, addresses=("10.0.0.1", "10.0.0.4"))}, [("client.addresses", False)]),
        ({"servers": replace(SERVERS, addresses=("10.0.0.100",))}, [("client.addresses", True)]),
        ({"servers": replace(SERVERS, cluster_ids={"nb": "n2", "sb": "s1"})}, [("client.restart", True)]),
        ({"servers": replace(SERVERS, cluster_ids={"nb": "n1", "sb": "s2"})}, []),
        ({"servers": replace(SERVERS, cluster_ids={})}, []),
    ],
)
def test_need_and_its_urgency(change, expected):
    assert [(each.rule, each.is_urgent) for each in needs(CLIENT, replace(SITE, **change))] == expected


def test_certificate_of_the_old_ca_does_not_count_as_renewed_during_a_rotation():
    rotating = replace(SITE, trusted=("old", "new"), next_ca="new")
    (early,) = needs(replace(CLIENT, renewed=OLD), rotating)
    (late,) = needs(replace(CLIENT, renewed=replace(OLD, ca="new")), rotating)
    assert ["client renew" in each.hint for each in (early, late)] == [True, False]


def test_incus_needs_new_files_again_once_the_servers_have_certificates_from_the_new_ca():
    both = replace(OLD, ca="new", first_trusted="old")
    incus = replace(CLIENT, system="incus", certificate=both)
    before, after = (replace(SITE, trusted=order, next_ca="new") for order in (("old", "new"), ("new", "old")))
    assert needs(incus, before) == []
    assert [(each.is_urgent, "client renew" in each.hint) for each in needs(incus, after)] == [(True, True)]
    assert needs(replace(incus, certificate=replace(both, first_trusted="new")), after) == []
    assert needs(replace(incus, system="neutron"), after) == []


def test_stored_client_is_read_beside_unreadable_ones():
    marks = {
        f"{CLIENT_MARK}incus": CLIENT.to_text(),
        f"{CLIENT_MARK}a": "{",
        f"{CLIENT_MARK}b": '{"name": 3}',
        ":uuid": "x",
    }
    assert read_clients(marks) == (CLIENT,)
