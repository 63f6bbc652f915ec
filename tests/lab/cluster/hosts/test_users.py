"""A user operates the cluster with only a login token, from a machine that is not a central host."""

import json
from pathlib import Path

import pytest
from tests.interfaces.command import ovenbird
from tests.lab.cluster.site import CENTRALS, FULL, RunningCluster

from ovenbird_lab.lab.process import Completed

pytestmark = [pytest.mark.lab, pytest.mark.topology(FULL)]

NETWORK = "kind: Network\nname: desk\nspec: {cidr: 192.168.77.0/24}\n"


@pytest.mark.ci
def test_user_works_from_their_own_machine_until_access_is_revoked(site: RunningCluster) -> None:
    desk, (first, *_, last) = site.lab.node("n2"), CENTRALS

    def run(*words: str, given: str = "") -> Completed:
        own = ["env", "-u", "OVENBIRD_LAB", "XDG_CONFIG_HOME=/tmp/anna", "ovenbird"]
        return desk.run([*own, *words], stdin=given, timeout_s=60)

    added = site.lab.node(first).run(["ovenbird", "access", "add", "anna", "--role", "operate"], timeout_s=60)
    token = added.checked(subject=first).stdout.split()[-1]
    assert run("login", "-", given=token).checked(subject="login").stdout.count("as anna with role operate") == 1
    try:
        assert run("apply", "-f", "-", "--wait", given=NETWORK).checked(subject="apply").stdout
        assert json.loads(run("status", "-o", "json").stdout)["verdict"] == "healthy"
        # Every central host has the same audit entry.
        for name in (first, last):
            events = site.lab.node(name).run(["ovenbird", "events", "-o", "json"], timeout_s=60).checked(subject=name)
            (entry,) = (one for one in json.loads(events.stdout)["events"] if one["subject"] == "Network/desk")
            assert (entry["by"], entry["text"]) == ("anna", "created Network/desk")
            assert entry["address"] == site.lab.spec.cluster().host("n2").address  # type: ignore[union-attr]
        assert run("delete", "net/desk").ok
    finally:
        site.lab.node(last).run(["ovenbird", "access", "remove", "anna"], timeout_s=60).checked(subject=last)
    out = run("get")
    assert (out.status, "`ovenbird access add anna" in out.stderr) == (3, True), out


def test_ambiguity_between_a_context_and_a_lab_is_refused(site: RunningCluster, tmp_path: Path) -> None:
    chosen = tmp_path / "ovenbird/contexts/chosen"
    chosen.parent.mkdir(parents=True)
    chosen.write_text("blue")
    done = ovenbird("get", env={"XDG_CONFIG_HOME": str(tmp_path)})
    assert (done.status, "ambiguous target" in done.err, site.lab.name in done.err) == (69, True, True), done
