"""What `test_hosts.py` shares with other tests."""

import contextlib
import json
import ssl
from datetime import timedelta
from http.client import HTTPSConnection
from typing import Any

import pytest
from tests.interfaces.joining import JoinableCluster, NewHost

from ovenbird.model.cluster import JOIN_PORT, Cluster
from ovenbird.pki import ca
from ovenbird.pki.ca import new_key, request
from ovenbird.pki.certificate_renewal import inspect_certificate, renew
from ovenbird.pki.key_files import write_host
from ovenbird.pki.tokens import Token


def certificate_request(host: NewHost, token: Token) -> dict[str, Any]:
    return {"host": host.name, "secret": token.secret, "request": request(new_key(), host.name)}


def join_request(host: NewHost, token: Token, *roles: str) -> dict[str, Any]:
    """Return the body that `join` sends, to test the server's checks without the client's."""
    return {**certificate_request(host, token), "settings": {"address": host.address, "roles": roles}}


def renewed(host: NewHost, cluster: Cluster) -> bool:
    before, declared = inspect_certificate(host.layout.keys).serial, cluster.host(host.name)
    assert declared is not None
    renew(cluster, declared, host.layout.keys)
    return inspect_certificate(host.layout.keys).serial != before


def certify_without_join_id(host: NewHost, *, age: timedelta) -> None:
    """Give a host a certificate as an older version issued it."""
    key, signing = new_key(), host.site.authority
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(ca, "BACKDATE", ca.BACKDATE + age)
        certificate = signing.sign(request(key, host.name), host.name, host.address)
    write_host(host.layout.keys, key=key, certificate=certificate, trusted=signing.certificate)


def send(site: JoinableCluster, path: str, body: Any, token: str = "") -> tuple[int, str]:
    """Return the status and the error code of a request over the network."""
    context = ssl.create_default_context(cadata=site.authority.certificate)
    with contextlib.closing(HTTPSConnection(site.address, JOIN_PORT, timeout=30, context=context)) as connection:
        connection.request("POST", path, json.dumps(body), {"Authorization": f"Bearer {token}"} if token else {})
        response = connection.getresponse()
        return response.status, json.loads(response.read()).get("error", {}).get("code", "")
