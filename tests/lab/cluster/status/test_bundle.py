"""`ovenbird bundle` on one host collects the logs of all hosts."""

import tarfile
from pathlib import Path

import pytest
from tests.lab.cluster.site import CENTRALS, CHASSIS, FULL, RunningCluster

pytestmark = [pytest.mark.lab, pytest.mark.topology(FULL)]


@pytest.mark.ci
def test_bundle_has_the_logs_of_every_host(site: RunningCluster, tmp_path: Path) -> None:
    node = site.lab.node("c1")
    node.run(["ovenbird", "bundle", "/run/bundle.tar.gz"], timeout_s=100).checked(subject="bundle")
    with tarfile.open(node.path("/run/bundle.tar.gz")) as archive:
        files = {Path(entry.name).relative_to(Path(entry.name).parts[0]).as_posix() for entry in archive}
    assert files >= {f"hosts/{name}/ovn-controller.log" for name in CHASSIS}
    assert files >= {f"hosts/{name}/ovn-northd.log" for name in set(CENTRALS) - {"c1"}}
    assert not site.ovenbird_rows("Request", "key")
