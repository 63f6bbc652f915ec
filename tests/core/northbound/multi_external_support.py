"""What `test_multi_external.py` shares with other tests."""

from ovenbird.model.objects.kinds import Key
from ovenbird.plan.northbound.compile import CompileContext, compile_object
from ovenbird.plan.objects.inventory import Inventory
from ovenbird.plan.objects.rows import NbRow, Placement

NETWORKS = """\
{kind: ExternalNetwork, name: public, spec: {physnet: ext, cidr: 172.16.0.0/24, gateway: 172.16.0.254,
 pool: [172.16.0.100-172.16.0.109]}}
---
{kind: ExternalNetwork, name: partner, spec: {physnet: dmz, cidr: 10.9.0.0/24, gateway: 10.9.0.254,
 pool: [10.9.0.10-10.9.0.19]}}
---
{kind: ExternalNetwork, name: tiny, spec: {physnet: dmz, vlan: 7, cidr: 10.8.0.0/24, pool: [10.8.0.1-10.8.0.1]}}
"""
TWO = "{kind: Router, name: r1, spec: {external: {network: public}, further: [{network: partner}]}}"
BEHIND = """\
{kind: Network, name: blue, spec: {cidr: 192.168.1.0/24, router: r1}}
---
{kind: Port, name: vm1, spec: {network: blue}}
---
{kind: Port, name: vm2, spec: {network: blue}}
"""
FLOATING = """\
{kind: FloatingIP, name: f1, spec: {network: public, port: vm1}}
---
{kind: FloatingIP, name: f2, spec: {network: partner, port: vm2}}
"""
PLACED = CompileContext(
    placement=Placement(
        routers={"r1": (("g1", 100), ("g2", 90)), "r1_partner": (("g2", 100), ("g1", 90))},
    )
)


def rows(inventory: Inventory, kind: str, name: str, table: str) -> list[NbRow]:
    return [row for row in compile_object(Key(kind, name), inventory, PLACED) if row.table == table]
