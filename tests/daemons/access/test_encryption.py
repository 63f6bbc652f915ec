"""A single central host enables TLS without losing data, and then refuses unauthenticated certificate requests."""

import subprocess
import sys
from contextlib import suppress
from pathlib import Path

import pytest
from tests.daemons.site import CentralHosts, cluster_of
from tests.interfaces.command import Done, ovenbird
from tests.waiting import eventually

from ovenbird.client.client import Client
from ovenbird.model.cluster import Database
from ovenbird.model.errors import Timeout, Unavailable

pytestmark = pytest.mark.daemons

FOLLOW = """
import sys
from pathlib import Path
from ovenbird.pki.ca import new_key, request
from ovenbird.pki.join_client import JoinClient
from ovenbird.pki.tokens import Token
from ovenbird.pki.ca import fingerprint
name, authority = sys.argv[1], Path(sys.argv[2]).read_text()
client = JoinClient(Token(cluster="site", host=name, doors=("127.8.0.1",), authority=fingerprint(authority), secret=""))
client.verify_cluster()
try:
    client.certificate(request(new_key(), name))
except Exception as error:
    print(error.code)
"""
"""Requests a certificate as a cluster host would, but from another address."""


async def test_single_central_host_enables_tls_and_keeps_its_data(tmp_path: Path) -> None:
    site = CentralHosts(tmp_path, cluster_of(1))
    layout = site.layout("c1")

    def ask(*words: str, given: str = "") -> Done:
        return ovenbird(*words, server=layout.api_socket, given=given)

    def warns_of_the_file() -> bool | None:
        """Return None while the API restarts, as it does at each stage of RBAC after TLS has been enabled."""
        warnings = ask("status", "-o", "json").json.get("warnings")
        return None if warnings is None else any("cluster.yaml" in each for each in warnings)

    try:
        site.start()
        declared = "{kind: Network, name: blue, spec: {cidr: 192.168.1.0/24}}"
        await eventually(lambda: ask("apply", "-f", "-", given=declared).status == 0, within_s=30)
        api = Client([layout.api_socket])

        def is_over() -> bool:
            """Poll as the commands of earlier versions do."""
            with suppress(Unavailable, Timeout):
                step = api.post("/v1/encryption", {"dry_run": False})
                assert step.keys() == {"text", "waits", "is_over"}
                return bool(step["is_over"])
            return False

        await eventually(is_over, within_s=60, every_s=0.5)
        (ended,) = ask("operation", "list", "-o", "json").json["operations"]
        assert (ended["kind"], ended["state"]) == ("encrypt", "done")
        assert ask("cert", "encrypt", "-o", "json").json == {"steps": ended["steps"][-1:], "is_over": True}
        await eventually(lambda: ask("get", "network", "blue").status == 0, within_s=30)
        status = await site.status("c1", Database.NB)
        assert status is not None
        assert [one.address for one in status.members] == ["ssl:127.8.0.1:6643"]

        # A host without a certificate is authenticated by its address only while TLS is being enabled.
        words = site.enter(sys.executable, "-c", FOLLOW, "c1", str(layout.keys / "ca.pem"))
        output = subprocess.run(words, capture_output=True, text=True, check=True, timeout=20).stdout
        assert output.strip() == "no_certificate"

        # As after `init` or `join`, a cluster file is ignored with a warning, whatever it contains.
        layout.former_cluster_file.unlink()
        earlier_agents = len(site.events("c1", "agent.started")) - 1  # the running one may see the file too
        layout.cluster_file.write_text("timers: fast\n")
        site.stop_agent("c1")
        site.start()
        await eventually(lambda: ask("cert", "encrypt").out == "" and ask("status").status == 0, within_s=30)
        spec = await eventually(lambda: ask("get", "cluster", "site", "-o", "json").json.get("spec"), within_s=10)
        assert spec["tls"] == str(layout.keys)
        await eventually(warns_of_the_file, within_s=10)
        warnings = len(site.events("c1", "cluster_file.ignored"))
        assert 1 <= warnings <= len(site.events("c1", "agent.started")) - earlier_agents
        layout.cluster_file.unlink()
        await eventually(lambda: warns_of_the_file() is False, within_s=10, every_s=0.5)
    finally:
        site.power_cut()
