"""Versions select internals, and evidence from a host confirms or contradicts them."""

import subprocess
import sys

import pytest
from tests.cache import CHECKOUT

from ovenbird.plan.capabilities import untested_releases
from ovenbird.plan.chassis.assumptions import a_router, check_acl_hints, check_ingress, check_neighbors
from ovenbird.plan.conntrack.nat import Translations
from ovenbird.plan.northbound.view import ActualRow
from ovenbird.plan.operations.vlan_tags import endangered_tags
from ovenbird.process.system import packages


def test_only_a_later_release_is_untested():
    assert not [*untested_releases("26.09.7", "4.0.3"), *untested_releases("", "")]
    assert [text.split(" is ")[0] for text in untested_releases("27.03.0", "4.1.0")] == [
        "OVN 27.03.0",
        "Open vSwitch 4.1.0",
    ]


def test_host_without_flows_contradicts_nothing():
    assert (check_ingress(" priority=0 actions=drop"), check_acl_hints("")) == (None, None)


def test_unknown_nat_action_is_noticed_until_it_is_gone():
    rules = Translations()
    for uuid, actions in enumerate(("ct_snat(10.0.0.1);", "ct_snat;", "ct_snat(address=10.0.0.1);")):
        rules.read_flow(str(uuid), {"logical_datapath": "r", "match": "ip", "actions": actions})
    assert list(rules.unreadable) == ["2"]
    rules.read_flow("2", None)
    assert not rules.unreadable


@pytest.mark.parametrize(
    ("running", "coming", "tag_request", "count"),
    [
        ("25.03.0", "26.03", None, 1),
        ("25.03.0", "26.03", 7, 0),
        ("23.03.1", "25.03", None, 0),
        ("26.03.2", "26.09", None, 0),
    ],
)
def test_tags_are_endangered_only_by_the_upgrade_that_clears_them(running, coming, tag_request, count):
    port = ActualRow("Logical_Switch_Port", "u", {"name": "theirs", "tag": 7, "tag_request": tag_request})
    assert len(list(endangered_tags([port], [running], coming))) == count


def test_conflicting_units_are_found_by_what_they_do(tmp_path):
    conflicting = {
        "future.socket": "ListenStream=%t/openvswitch/db.sock",
        "ovn-db@.service": "ExecStart=/usr/share/ovn/scripts/ovn-ctl \\\n  --no-monitor run_%i_ovsdb $OPTIONS",
        "switch.service": "ExecStart=/usr/sbin/ovs-vswitchd --pidfile",
    }
    others = {
        "ipsec.service": "ExecStart=/usr/share/openvswitch/scripts/ovs-ctl start-ovs-ipsec",
        "vtep.service": "ExecStart=/usr/share/ovn/scripts/ovn-ctl start_controller_vtep",
        "ovenbird-ovs-vswitchd.service": conflicting["switch.service"],
    }
    (units := tmp_path / "units").mkdir()
    for name, line in (conflicting | others).items():
        (units / name).write_text(f"[Unit]\n{line}\n")
    subprocess.run([CHECKOUT / "packaging/conflicting-units", tmp_path], env={"UNIT_DIRECTORY": units}, check=True)
    assert {path.parent.stem for path in tmp_path.glob("*.d/ovenbird.conf")} == conflicting.keys()


def test_rpm_transaction_counts_as_an_unfinished_upgrade(tmp_path, monkeypatch):
    monkeypatch.setattr(packages, "CHANGES", tmp_path / "none")
    monkeypatch.setattr(packages, "RPM_LOCK", lock := tmp_path / "lock")
    hold = f"import fcntl, sys; fcntl.lockf(f := open('{lock}', 'w'), fcntl.LOCK_EX); print(); sys.stdin.read()"
    with subprocess.Popen([sys.executable, "-uc", hold], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as rpm:
        rpm.stdout.readline()
        assert packages.are_half_upgraded()
    assert not packages.are_half_upgraded()


def test_ingress_table_is_compared_with_the_assumed_one():
    flow = " priority=100,in_port=1 actions=load:0x2->NXM_NX_REG14[],resubmit(,{})\n"
    assert check_ingress(flow.format(8) + flow.format(45)) == ""
    assert check_ingress(flow.format(45) + flow.format(9)) == "the ingress pipeline is in OpenFlow table 9, not 8"


def test_tables_of_mac_bindings_are_compared_with_the_assumed_ones():
    replies = (
        " priority=100,arp,metadata=0x3,arp_op=2 actions=push:NXM_NX_ARP_SHA[],"
        "load:0->NXM_NX_REG10[6],resubmit(,67),move:NXM_NX_REG10[6]->OXM_OF_PKT_REG4[2]\n"
    )
    router = " priority=0,ip,metadata=0x3 actions=mod_dl_dst:00:00:00:00:00:00,resubmit(,66)\n"
    assert (a_router(replies), a_router(router)) == ("metadata=0x3", "")
    assert check_neighbors(replies, router, (66, 67)) == ""
    assert check_neighbors(replies, router, (66, 68)) == "lookup_arp is in OpenFlow table 67, not 68"
    assert check_neighbors(replies, router, (65, 67)) == "get_arp is in OpenFlow table 66, not 65"
    assert check_neighbors(replies.replace("[6]", "[7]"), router, (66, 67)) == "lookup_arp does not use NXM_NX_REG10[6]"


def test_acl_hints_must_be_in_the_assumed_bits():
    flows = " priority=4 actions=load:0x1->NXM_NX_XXREG0[104],load:0x1->NXM_NX_XXREG0[106]"
    assert check_acl_hints(flows) == ""
    assert check_acl_hints(flows.replace("106", "107")) == "no flow sets the ACL hint reg0[10]"
