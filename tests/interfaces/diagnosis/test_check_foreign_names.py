"""`check` prints the names of other systems' NB rows without letting them forge a finding."""

import subprocess

from tests.interfaces.command import ovenbird

from ovenbird.model.cluster import Database

ODD = "theirs\nUNSAFE  everything: \x1b[2J"


def test_line_break_in_a_router_name_cannot_forge_a_finding(tier):
    nbctl = ["ovn-nbctl", f"--db=unix:{tier.layout('c1').database_run(Database.NB)}.sock", "--timeout=10"]
    words = ["lr-add", ODD, "--", "lrp-add", ODD, "old", "0a:00:00:00:77:01", "10.77.1.1/24"]
    words += ["--", "set", "Logical_Router_Port", "old", "options:redirect-chassis=g1"]
    subprocess.run([*nbctl, *words], check=True, timeout=20)
    try:
        done = ovenbird("check", server=tier.socket())
        exact = ovenbird("check", "-o", "json", server=tier.socket())
    finally:
        subprocess.run([*nbctl, "lr-del", ODD], check=True, timeout=20)
    assert r"theirs\nUNSAFE  everything: \x1b[2J" in done.out
    assert not any(line.startswith("UNSAFE  everything") for line in done.out.splitlines())
    assert any(ODD in finding["subject"] for finding in exact.json["findings"])
