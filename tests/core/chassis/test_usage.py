"""A sample of the conntrack table tells who uses a router's SNAT ports."""

from ovenbird.model.objects.kinds import Key
from ovenbird.plan.conntrack.entries import TCP, Ends, Entry
from ovenbird.plan.conntrack.usage import users


def connections(count, source, destination):
    return [
        Entry(
            zone=3,
            protocol=TCP,
            original=Ends(source, destination, at, 443),
            reply=Ends(destination, "172.16.0.1", 443, at),
        )
        for at in range(count)
    ]


def test_ports_are_counted_for_each_destination():
    sample = connections(600, "10.0.0.5", "192.0.2.1") + connections(400, "10.0.0.6", "192.0.2.2")
    found = users(sample, 100_000, {3: Key("Router", "r1")})
    assert (found.snat_percent, found.snat_users) == (
        {"r1": 90},
        {"r1": "for 192.0.2.1 port 443, mostly from 10.0.0.5"},
    )
    assert users(sample, 100_000, {}).top_user == "the host itself, mostly from 10.0.0.5"
