"""`plan` prints only the difference of a long field."""

import click
import pytest

from ovenbird.cli.shell.changes import as_diff

PEERS = [f"198.18.0.{at}/32" for at in range(100)]
PING, WEB = {"protocol": "icmp"}, {"protocol": "tcp", "ports": [443], "from": PEERS}


@pytest.mark.parametrize(
    ("new", "lines"),
    [
        ([PING, WEB | {"from": [*PEERS, "192.0.2.1/32"]}], ["in[1].from: + 192.0.2.1/32"]),
        (
            [PING, WEB | {"from": PEERS[1:], "ports": [80]}],
            ["in[1].ports: - 443", "in[1].ports: + 80", "in[1].from: - 198.18.0.0/32"],
        ),
        ([WEB], ["in: - {protocol: icmp}"]),
        ([PING, WEB, {}], ["in: + {}"]),
        ([WEB, PING], ["in: the same items in another order"]),
    ],
)
def test_only_the_difference_is_shown(new, lines):
    change = {"kind": "SecurityGroup", "name": "g", "action": "update", "fields": {"in": [[PING, WEB], new]}}
    assert click.unstyle(as_diff([change])).splitlines() == ["~ SecurityGroup/g", *(f"    {line}" for line in lines)]
