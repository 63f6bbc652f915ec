"""corosync.conf: the same on all hosts, and who counts for the majority."""

from __future__ import annotations

from dataclasses import replace

from tests.core.pacemaker.test_site import THREE, TWO

from ovenbird.plan.pacemaker.corosync import corosync_conf, is_ours, is_unconfigured

SAMPLE = "nodelist {\n\tnode {\n\t\tname: node1\n\t\tnodeid: 1\n\t\tring0_addr: 127.0.0.1\n\t}\n}\n"


def test_all_hosts_write_the_same_text_whatever_the_order():
    assert corosync_conf(TWO) == corosync_conf(replace(TWO, hosts=dict(reversed(TWO.hosts.items()))))


def test_a_host_keeps_its_number_when_others_come():
    there = corosync_conf(TWO).partition("nodelist {\n")[2].removesuffix("}\n")
    assert there in corosync_conf(THREE)


def test_two_hosts_wait_for_each_other_once_and_a_witness_takes_the_place_of_two_node():
    two = corosync_conf(TWO)
    assert "two_node: 1" in two
    assert "wait_for_all: 1" in two
    witnessed = corosync_conf(replace(TWO, witness="10.0.0.9"))
    assert "host: 10.0.0.9" in witnessed
    assert "tls: required" in witnessed
    assert "two_node" not in witnessed
    assert "wait_for_all" not in corosync_conf(THREE)


def test_only_two_hosts_without_a_witness_need_not_agree_with_anybody():
    assert "consensus: 500" in corosync_conf(TWO)
    assert "consensus" not in corosync_conf(replace(TWO, witness="10.0.0.9"))
    assert "consensus" not in corosync_conf(THREE)


def test_a_cluster_of_others_is_told_from_the_packages_sample():
    assert is_ours(corosync_conf(TWO))
    assert not is_unconfigured(corosync_conf(TWO))
    assert is_unconfigured(SAMPLE)
    assert is_unconfigured("")
    others = SAMPLE.replace("127.0.0.1", "10.0.0.1")
    assert not is_unconfigured(others)
    assert not is_ours(others)
