"""What `test_ipv6.py` shares with other tests."""

from collections.abc import Iterable
from dataclasses import replace

from tests.core.admission.admission_support import BASE
from tests.core.samples import BLUE, CONTEXT, FIP1, FIP2, PUBLIC, R1, SAMPLE

from ovenbird.model.objects.kinds import Declared, Key, RouterExternal
from ovenbird.plan.northbound.compile import compile_object
from ovenbird.plan.objects.inventory import Inventory
from ovenbird.plan.objects.rows import NbRow

PUBLIC6, BLUE6 = "2001:db8::/64", "fd00:1::/64"


def changed(item: Declared, **spec: object) -> Declared:
    return replace(item, spec=item.spec.model_copy(update=spec))


PUBLIC_6 = changed(PUBLIC, cidr6=PUBLIC6, gateway6="fe80::1")
BLUE_6 = changed(BLUE, cidr6=BLUE6)
FIP1_6, FIP2_6 = changed(FIP1, address6="2001:db8::101"), changed(FIP2, address6="2001:db8::102")
R1_6 = changed(R1, external=RouterExternal(network="public", snat6=True))
DUAL = {each.key: each for each in (*SAMPLE, PUBLIC_6, BLUE_6, FIP1_6, FIP2_6, R1_6)}
R1_ADDRESS, VM1_ADDRESS = "2001:db8::800:ff:fe00:1", "fd00:1::800:ff:fe00:11"


def rows(key: Key, objects: dict[Key, Declared] = DUAL) -> tuple[NbRow, ...]:
    return compile_object(key, Inventory(objects.values()), CONTEXT)


def named(found: Iterable[NbRow], name: str) -> NbRow:
    return next(row for row in found if row.columns.get("name") == name)


SIX = BASE.replace("gateway: 172.16.0.254", f'gateway: 172.16.0.254, cidr6: "{PUBLIC6}", gateway6: "2001:db8::fe"')
SIX = SIX.replace("router: r1}", f'router: r1, cidr6: "{BLUE6}"}}')
FLOATING = "{{kind: FloatingIP, name: {name}, spec: {{network: public, port: {port}, address6: '{address}'}}}}"
