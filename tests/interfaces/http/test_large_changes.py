"""A large change is validated outside the agent's process, with the same results as a small one."""

import pytest
from tests.interfaces.http.api_support import NETWORK, files, names

from ovenbird.api import changes
from ovenbird.model.errors import OvenbirdError, UserError
from ovenbird.model.manifests import documents

PADDING = "#" * changes.LARGE_TEXT
PORT = "{kind: Port, name: vm2, spec: {network: blue, address: 192.168.1.12, port_security: false}}"


def answer(api, path, *texts, **options):
    try:
        return api.post(path, {"documents": files(*texts), **options})
    except OvenbirdError as error:
        return error.to_json()


@pytest.mark.parametrize(
    ("path", "texts"),
    [
        ("/v1/apply", (NETWORK, PORT)),
        ("/v1/apply", (NETWORK.replace(".11}", ".13}"),)),
        ("/v1/apply", ("{kind: Port, name: vm2, spec: {network: missing}}",)),
        ("/v1/apply", ("kind: [",)),
        ("/v1/apply", (PORT, "{kind: Host, name: new, spec: {address: 10.0.0.9, roles: [compute]}}")),
        ("/v1/delete", (NETWORK,)),
        ("/v1/delete", (NETWORK.partition("---")[0],)),
    ],
)
def test_plan_does_not_depend_on_the_size(api, path, texts):
    api.post("/v1/apply", {"documents": files(NETWORK)})
    small = answer(api, path, *texts, "#", dry_run=True)
    assert answer(api, path, *texts, PADDING, dry_run=True) == small


def test_large_changes_are_written_although_the_agent_never_parses_them(api, monkeypatch):
    api.post("/v1/apply", {"documents": files(NETWORK)})
    parsed = []
    monkeypatch.setattr(changes, "parse_files", lambda given: parsed.append(given) or documents.parse_files(given))
    planned = answer(api, "/v1/apply", NETWORK, PORT, PADDING, dry_run=True)
    applied = answer(api, "/v1/apply", NETWORK, PORT, PADDING)
    assert [each["action"] for each in applied["changes"]] == ["unchanged", "unchanged", "create"]
    assert (applied["changes"], applied["warnings"]) == (planned["changes"], planned["warnings"])
    assert applied["revision"] == planned["revision"] + 1
    assert "Port/vm2" in names(api)
    assert answer(api, "/v1/apply", NETWORK, PORT, PADDING)["revision"] == applied["revision"]
    assert answer(api, "/v1/delete", PORT, PADDING)["revision"] == applied["revision"] + 1
    assert "Port/vm2" not in names(api)
    assert not parsed


def test_too_many_objects_are_refused(api, monkeypatch):
    monkeypatch.setattr(documents, "MAX_OBJECTS", 2)
    with pytest.raises(UserError, match="objects, the limit for one change"):
        api.post("/v1/apply", {"documents": files(NETWORK, PORT, PADDING)})
    assert not names(api)
