"""Client contexts on a user's machine, which are stored in files that only that user can read."""

import stat
import time
from pathlib import Path

import pytest

from ovenbird.cli.shell import contexts
from ovenbird.cli.shell.contexts import Context, ContextClient
from ovenbird.client.remote import RemoteServer
from ovenbird.model.errors import UserError


@pytest.fixture
def blue(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Context:
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    return Context(
        cluster="blue",
        name="anna",
        role="read",
        expires_s=int(time.time()) + 3600,
        doors=("10.0.0.1", "10.0.0.2"),
        trusted="CERTIFICATE",
        secret="s3cret",
    )


def test_context_is_stored_with_private_permissions(blue: Context, tmp_path: Path) -> None:
    contexts.store("prod", blue)
    contexts.choose("prod")
    assert (contexts.names(), contexts.chosen(), contexts.read("prod")) == (["prod"], "prod", blue)
    files = [path for path in tmp_path.rglob("*") if path.is_file()]
    assert {stat.S_IMODE(path.stat().st_mode) for path in files} == {0o600}
    assert "s3cret" not in repr(blue) + repr(blue.servers())
    with pytest.raises(UserError, match='context "test" does not exist') as error:
        contexts.choose("test")
    assert error.value.hint.endswith(": prod")
    contexts.remove("prod")
    assert (contexts.names(), contexts.chosen()) == ([], "")


def test_server_that_responded_is_tried_first_next_time(blue: Context, capsys: pytest.CaptureFixture[str]) -> None:
    contexts.store("prod", blue)
    client = ContextClient("prod")
    assert "your access to cluster blue expires at" in capsys.readouterr().err
    client.servers = client.servers[::-1]
    client.on_server_changed()
    assert contexts.read("prod").doors == ("10.0.0.2", "10.0.0.1")


def test_token_is_not_sent_to_an_unverified_server(blue: Context) -> None:
    assert blue.servers()[0].headers == {"Authorization": "Bearer anna:s3cret"}
    assert RemoteServer("10.0.0.1", token="anna:s3cret").headers == {}
