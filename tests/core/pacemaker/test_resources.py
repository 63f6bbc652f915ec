"""Ovenbird's resources in a CIB that also contains other resources."""

from dataclasses import replace
from xml.etree.ElementTree import fromstring

from tests.core.pacemaker.resources_support import EMPTY, ids, value
from tests.core.pacemaker.site_support import TWO

from ovenbird.plan.pacemaker.resources import merged, without_our_resources

OTHERS = """<cib epoch="7"><configuration><crm_config><cluster_property_set id="cib-bootstrap-options">\
<nvpair id="x" name="stonith-enabled" value="true"/></cluster_property_set></crm_config><nodes/>\
<resources><primitive id="web" class="ocf" provider="heartbeat" type="apache"/></resources>\
<constraints><rsc_location id="web-at-h1" rsc="web" node="h1" score="50"/></constraints></configuration></cib>"""


def test_applying_twice_changes_nothing():
    for site in (TWO, replace(TWO, address="")):
        once = merged(EMPTY, site, alone=True)
        assert once != EMPTY
        assert merged(once, site, alone=True) == once


def test_other_resources_are_never_modified():
    cib = merged(OTHERS, TWO, alone=False)
    assert ids(cib) - ids(OTHERS) == {
        "ovenbird-databases-clone", "ovenbird-address", "ovenbird-address-with-active", "ovenbird-address-after-active",
        "ovenbird-databases-on-central-hosts",
    }  # fmt: skip
    assert value(cib, "no-quorum-policy") is None
    assert ids(without_our_resources(cib)) == ids(OTHERS)
    assert without_our_resources(OTHERS) == OTHERS


def test_databases_run_only_on_nodes_that_have_joined_and_an_outdated_host_bans_none():
    def allowed(cib: str) -> set[str | None]:
        return {each.get("value") for each in fromstring(cib).findall(".//rule[@score='-INFINITY']/*[@operation='ne']")}

    first = min(TWO.hosts)
    alone = replace(TWO, hosts={first: TWO.hosts[first]})
    before = merged(OTHERS, alone, alone=False)
    after = merged(before, TWO, alone=False)
    assert (allowed(before), allowed(after)) == ({first}, set(TWO.hosts))
    assert merged(after, alone, alone=False) == after


def test_added_settings_are_kept_and_changed_ones_are_restored():
    cib = merged(EMPTY, TWO, alone=True)
    added = cib.replace(
        'name="failure-timeout" value="60s"',
        'name="failure-timeout" value="5s" /><nvpair id="y" name="is-managed" value="0"',
    )
    assert added != cib
    again = merged(added, TWO, alone=True)
    assert value(again, "is-managed") == "0"
    assert 'value="5s"' not in again


def test_no_virtual_ip_resource_with_a_load_balancer():
    cib = merged(merged(EMPTY, TWO, alone=True), replace(TWO, address=""), alone=True)
    assert ids(cib) == {"ovenbird-databases-clone"}


def test_operator_fencing_devices_are_kept():
    cib = merged(EMPTY, TWO, alone=True)
    assert value(cib, "stonith-enabled") == "false"
    fenced = cib.replace('name="stonith-enabled" value="false"', 'name="stonith-enabled" value="true"')
    fenced = fenced.replace("<resources>", '<resources><primitive id="f" class="stonith" type="fence_ipmilan" />')
    assert merged(fenced, TWO, alone=True) == fenced != cib
