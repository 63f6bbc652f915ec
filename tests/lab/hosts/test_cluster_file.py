"""A lab whose nodes are configured by a static cluster file, as every lab of older versions was."""

import json
from pathlib import Path

import pytest
from tests.lab.labs import unique_name

from ovenbird.model.errors import Refused
from ovenbird_lab.lab.lab import Lab
from ovenbird_lab.lab.readiness import wait_ready
from ovenbird_lab.lab.spec import sized

pytestmark = pytest.mark.lab


def files(lab: Lab, node: str) -> list[str]:
    return lab.node(node).run(["ls", "/etc/ovenbird"]).stdout.split()


def test_lab_of_an_older_version_keeps_its_cluster_file_and_creates_the_databases_once(root: Path) -> None:
    name, size = unique_name(), {"central": 1, "gateways": 0, "computes": 1}
    lab = Lab.create(sized(name, **size, cluster_file=True), root=root)
    wait_ready(lab, timeout_s=60, progress=lambda _line: None)
    state = json.loads(lab.file.path.read_text())
    del state["spec"]["cluster_file"], state["joining"]
    lab.file.path.write_text(json.dumps(state))
    for node in lab.nodes:
        lab.power_off(node)

    lab = Lab.create(sized(name, **size), root=root)  # the command that created it
    wait_ready(lab, timeout_s=60, progress=lambda _line: None)
    assert files(lab, "c1") == ["bootstrap.done", "cluster.yaml", "node", "tls"]
    assert files(lab, "n1") == ["cluster.yaml", "node", "tls"]
    refused = lab.node("c1").run(["ovenbird", "host", "add", "n2", "-o", "json"])
    assert json.loads(refused.stdout)["error"]["code"] == "described_by_file"


def test_joined_lab_cannot_get_a_cluster_file(root: Path) -> None:
    name, size = unique_name(), {"central": 1, "gateways": 0, "computes": 0}
    Lab.create(sized(name, **size), agents=False, root=root)
    with pytest.raises(Refused) as refused:
        Lab.create(sized(name, **size, cluster_file=True), agents=False, root=root)
    assert refused.value.code == "lab_differs"
