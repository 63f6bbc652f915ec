"""A joined host declares no underlay interface, so the one that it reports is protected from `port attach`."""

import time
from pathlib import Path

from tests.interfaces.joining import joinable, refusal

from ovenbird.model.reports.facts import HostFacts
from ovenbird.model.reports.sections import TunnelsReport


def test_reported_underlay_interface_cannot_be_attached(tmp_path: Path) -> None:
    declared = (
        "{kind: Network, name: blue, spec: {cidr: 10.1.0.0/24}}\n---\n{kind: Port, name: vm, spec: {network: blue}}"
    )
    with joinable(tmp_path) as site:
        facts = HostFacts(tunnels=TunnelsReport(interface="bond7")).to_text()
        site.put("Node", "g1", name="g1", heartbeat_s=int(time.time()), facts=facts)
        site.api.post("/v1/apply", {"documents": [{"file": "test", "text": declared}]})
        body = {"port": "vm", "node": "g1", "spec": {"type": "interface", "interface": "bond7"}}
        assert refusal(site.api.post, "/v1/attachments", body) == "bad_interface"
