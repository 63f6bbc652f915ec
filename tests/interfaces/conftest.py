"""One central host shared by all tests that only need a working API. Each test starts with no objects."""

import pytest
from tests.interfaces.central import Central, central

from ovenbird.client.client import Client

DEPENDENTS_FIRST = ("FloatingIP", "Port", "Network", "Router", "ExternalNetwork")


@pytest.fixture(scope="session")
def running(tmp_path_factory):
    """One central host with its API."""
    with central(tmp_path_factory.mktemp("central")) as tier:
        yield tier


@pytest.fixture
def tier(running: Central):
    """That host, with no declared objects."""
    client = Client([running.socket()])
    client.delete("/v1/pause")
    for attachment in client.get("/v1/attachments")["attachments"]:
        client.delete(f"/v1/attachments/{attachment['port']}")
    declared = [{"kind": one["kind"], "name": one["name"]} for one in client.get("/v1/objects")["objects"]]
    client.post("/v1/delete", {"objects": declared})
    return running


@pytest.fixture
def api(tier: Central) -> Client:
    """A client for that host's API."""
    return Client([tier.socket()])
