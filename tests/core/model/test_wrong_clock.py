"""What was stored while a clock was wrong has no effect that outlasts the correction."""

import time
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from ovenbird.controller.gateways.view import latest_changes
from ovenbird.controller.store.records import GatewayChangeRecord
from ovenbird.model.clock import is_pending
from ovenbird.model.records.marks import PAUSE_MARK
from ovenbird.model.records.pause import Pause, current_pause
from ovenbird.pki import ca
from ovenbird.pki.ca import CertificateAuthority, new_key, read_certificate, request
from ovenbird.pki.certificate_renewal import inspect_certificate
from ovenbird.pki.key_files import keep_fallback, restore_fallback, write_host
from ovenbird.plan.status.certificates import is_valid_at

NOW_S = int(time.time())
AHEAD_S = NOW_S + 100 * 86400


def set_clock(monkeypatch: pytest.MonkeyPatch, days: int) -> None:
    class Wrong(datetime):
        @classmethod
        def now(cls, tz=None):
            return datetime.now(UTC) + timedelta(days=days)

    monkeypatch.setattr(ca, "datetime", Wrong)


@pytest.mark.parametrize(("since_s", "holds"), [(NOW_S + 60, True), (AHEAD_S, False)])
def test_pause_does_not_last_until_a_future_date(since_s, holds):
    pause = Pause(by="", reason="work", since_s=since_s, until_s=since_s + 1800)
    assert (current_pause({PAUSE_MARK: pause.to_text()}, NOW_S) is not None) is holds


def test_request_does_not_block_others_until_a_future_date():
    assert [is_pending(until_s, NOW_S) for until_s in (NOW_S - 1, NOW_S + 600, AHEAD_S)] == [False, True, False]


def test_failover_from_the_future_is_not_the_latest():
    changes = [
        GatewayChangeRecord(at_ms=1000 * at_s, router="r1", before="", after=after, cause="")
        for at_s, after in ((NOW_S - 60, "g1"), (AHEAD_S, "g2"), (NOW_S, "g3"))
    ]
    assert latest_changes({(change.at_ms, change.router): change for change in changes})["r1"].after == "g3"


@pytest.mark.parametrize("days", [100, -57 * 365])
def test_ca_is_valid_whenever_it_was_created(monkeypatch, days):
    set_clock(monkeypatch, days)
    assert is_valid_at(read_certificate(CertificateAuthority.new("site").certificate), NOW_S)


@pytest.mark.parametrize("has_same_ca", [True, False])
def test_host_returns_to_the_certificate_that_it_had_before_all_clocks_were_ahead(
    tmp_path: Path, monkeypatch, has_same_ca
):
    def issue(authority: CertificateAuthority) -> None:
        key = new_key()
        certificate = authority.sign(request(key, "h1"), "h1", "10.0.0.1")
        write_host(tmp_path, key=key, certificate=certificate, trusted=authority.certificate)

    issue(first := CertificateAuthority.new("site"))
    keep_fallback(tmp_path)
    set_clock(monkeypatch, 300)
    issue(first if has_same_ca else CertificateAuthority.new("site"))
    assert not is_valid_at(inspect_certificate(tmp_path), NOW_S)
    assert restore_fallback(tmp_path) is has_same_ca
    assert is_valid_at(inspect_certificate(tmp_path), NOW_S) is has_same_ca
