"""MAC bindings are corrected when a gateway sees a new MAC address, and refreshed while they are correct."""

from __future__ import annotations

from tests.core.samples import CONTEXT, R1, SAMPLE

from ovenbird.plan.gateways.neighbors import BATCH_AFTER_S, REFRESH_AFTER_S, MacBinding, corrections
from ovenbird.plan.northbound.compile import compile_object
from ovenbird.plan.objects.inventory import Inventory

HOP, OLD, NEW = "172.16.0.254", "02:00:00:00:00:01", "02:00:00:00:00:02"
SEEN = {"r1_public": {HOP: NEW}}
NOW_MS = 1_000_000_000


def binding(address: str = HOP, mac: str = NEW, age_s: float = 0.0, port: str = "r1_public") -> MacBinding:
    return MacBinding(uuid=f"{port} {address}", port=port, address=address, mac=mac, at_ms=NOW_MS - round(1000 * age_s))


def test_changed_mac_is_written_immediately_at_any_age():
    (found,) = corrections([binding(mac=OLD)], SEEN, NOW_MS)
    assert (found.mac, found.has_changed) == (NEW, True)


def test_bindings_that_are_not_probed_are_left_to_age_out():
    others = [binding("172.16.0.60", OLD, 100), binding(port="r2_public", mac=OLD, age_s=100)]
    assert corrections(others, SEEN, NOW_MS) == ()


def test_correct_bindings_are_refreshed_in_batches_before_they_age_out():
    seen = {"r1_public": {HOP: NEW, "172.16.0.50": NEW, "172.16.0.51": NEW}}
    young, middle = binding("172.16.0.50", age_s=BATCH_AFTER_S - 1), binding("172.16.0.51", age_s=BATCH_AFTER_S)
    assert corrections([young, middle], seen, NOW_MS) == ()
    found = corrections([young, middle, binding(age_s=REFRESH_AFTER_S)], seen, NOW_MS)
    assert [each.binding.address for each in found] == ["172.16.0.51", HOP]
    assert not any(each.has_changed for each in found)


def test_every_router_has_mac_binding_aging():
    rows = compile_object(R1.key, Inventory(SAMPLE), CONTEXT)
    ages = [row.columns["options"]["mac_binding_age_threshold"] for row in rows if row.table == "Logical_Router"]
    assert ages
    assert all(REFRESH_AFTER_S < int(age) <= 30 for age in ages)
