"""corosync.conf is identical on all hosts and has the right quorum settings."""

import re
from dataclasses import replace

import pytest
from tests.core.pacemaker.site_support import THREE, TWO

from ovenbird.pacemaker.shared import new_shared
from ovenbird.plan.pacemaker.corosync import (
    awaited_hosts,
    corosync_conf,
    corosync_name,
    is_ours,
    is_unconfigured,
    without_new_votes,
)

SAMPLE = "nodelist {\n\tnode {\n\t\tname: node1\n\t\tnodeid: 1\n\t\tring0_addr: 127.0.0.1\n\t}\n}\n"


def test_configuration_does_not_depend_on_host_order():
    assert corosync_conf(TWO) == corosync_conf(replace(TWO, hosts=dict(reversed(TWO.hosts.items()))))


def test_node_ids_are_stable_when_hosts_join():
    there = corosync_conf(TWO).partition("nodelist {\n")[2].removesuffix("}\n")
    assert there in corosync_conf(THREE)


def test_two_hosts_use_wait_for_all_and_a_witness_replaces_two_node():
    two = corosync_conf(TWO)
    assert "two_node: 1" in two
    assert "wait_for_all: 1" in two
    witnessed = corosync_conf(replace(TWO, witness="10.0.0.9"))
    assert "host: 10.0.0.9" in witnessed
    assert "tls: required" in witnessed
    assert "two_node" not in witnessed
    assert "wait_for_all" not in corosync_conf(THREE)


ONE, WITNESSED = replace(TWO, hosts={"h1": "10.0.0.1"}), replace(TWO, witness="10.0.0.9")


@pytest.mark.parametrize(
    ("before", "after", "running", "awaited"),
    [
        (ONE, THREE, {"h1"}, ("h2", "h3")),
        (ONE, THREE, {"h1", "h3"}, ()),
        (ONE, WITNESSED, {"h1"}, ("h2",)),
        (ONE, TWO, {"h1"}, ()),
        (TWO, THREE, {"h1"}, ("h3",)),
        (TWO, THREE, {"h1", "h2"}, ()),
        (TWO, THREE, {"h1", "removed"}, ("h3",)),
        (TWO, WITNESSED, {"h1"}, ()),
        (THREE, replace(THREE, hosts={**THREE.hosts, "h2": "10.0.0.22"}), {"h1"}, ()),
        (THREE, THREE, {"h1"}, ()),
        (THREE, ONE, {"h1"}, ()),
        (None, THREE, {"h1"}, ()),
    ],
)
def test_new_hosts_are_awaited_only_if_the_quorum_depends_on_them(before, after, running, awaited):
    assert awaited_hosts(after, corosync_conf(before) if before else SAMPLE, running) == awaited


@pytest.mark.parametrize("after", [WITNESSED, THREE])
def test_lone_host_expects_only_its_own_vote_until_the_others_have_connected(after):
    between = without_new_votes(corosync_conf(ONE), corosync_conf(after))
    voting = [name for name, votes in re.findall(r" name: (\S+)\n( +quorum_votes: 0)?", between) if not votes]
    assert voting == ["h1"]
    assert all(address in between for address in after.hosts.values())
    assert "quorum {\n    provider: corosync_votequorum\n}\nnodelist {" in between


@pytest.mark.parametrize(("before", "after"), [(ONE, TWO), (ONE, ONE), (TWO, THREE), (TWO, WITNESSED), (None, THREE)])
def test_other_changes_of_the_node_list_keep_all_votes(before, after):
    assert without_new_votes(corosync_conf(before) if before else SAMPLE, corosync_conf(after)) == ""


def test_consensus_is_shortened_only_for_two_hosts_without_a_witness():
    assert "consensus: 500" in corosync_conf(TWO)
    assert "consensus" not in corosync_conf(replace(TWO, witness="10.0.0.9"))
    assert "consensus" not in corosync_conf(THREE)


def test_external_cluster_is_distinguished_from_the_package_sample():
    assert is_ours(corosync_conf(TWO))
    assert not is_unconfigured(corosync_conf(TWO))
    assert is_unconfigured(SAMPLE)
    assert is_unconfigured("")
    others = SAMPLE.replace("127.0.0.1", "10.0.0.1")
    assert not is_unconfigured(others)
    assert not is_ours(others)


def test_new_clusters_get_unique_names_and_older_ones_keep_theirs():
    assert corosync_name("ovenbird", new_shared().key) != corosync_name("ovenbird", new_shared().key)
    assert corosync_name("ovenbird", "5f" * 256) == "ovenbird"
    assert len(corosync_name("x" * 63, new_shared().key)) == 64
