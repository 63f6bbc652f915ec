"""BIRD's control socket, tested against a local BIRD without a responding neighbor."""

import asyncio
import math
import signal
import subprocess
import time
from collections.abc import Iterator
from ipaddress import IPv4Address
from pathlib import Path

import pytest
from tests.waiting import eventually_sync, is_listening

from ovenbird.host.bgp.bird import CONFIGURE, PROTOCOLS, send_command
from ovenbird.model.errors import Refused, Unavailable
from ovenbird.process.progress import server_at

CONFIGURATION = """
router id 10.98.1.2;
protocol device { }
protocol bgp n1 { local as 64601; neighbor 127.0.0.9 as 64600; multihop; passive; ipv4 { import all; export none; }; }
"""


@pytest.fixture
def bird(tmp_path: Path) -> Iterator[subprocess.Popen[bytes]]:
    (tmp_path / "bird.conf").write_text(CONFIGURATION, encoding="ascii")
    socket = tmp_path / "bird.ctl"
    # A separate network namespace keeps it away from any BGP daemon on this host.
    command = ["unshare", "--net", "bird", "-f", "-c", str(tmp_path / "bird.conf"), "-s", str(socket)]
    process = subprocess.Popen([*command, "-P", str(tmp_path / "bird.pid")], stderr=subprocess.DEVNULL)
    try:
        eventually_sync(lambda: is_listening(socket), within_s=10)
        yield process
    finally:
        process.send_signal(signal.SIGCONT)
        process.kill()
        process.wait(timeout=10)


def asked(path: Path, words: str, timeout_s: float = 10.0) -> tuple[tuple[str, str], ...]:
    return asyncio.run(send_command(path, words, timeout_s=timeout_s, bird=server_at(f"unix:{path}")))


def test_protocols_are_listed_with_details(bird: subprocess.Popen[bytes], tmp_path: Path) -> None:
    lines = asked(tmp_path / "bird.ctl", PROTOCOLS)
    of_n1 = [text.split() for code, text in lines if code == "1002" and text.startswith("n1")]
    assert [words[1] for words in of_n1] == ["BGP"]
    details = {text.strip().partition(":")[0]: text.partition(":")[2].strip() for code, text in lines if code == "1006"}
    assert (details["Neighbor address"], details["Neighbor AS"]) == ("127.0.0.9", "64600")
    assert lines[-1][0] == "0000"


def test_new_configuration_is_loaded_and_a_bad_one_is_rejected_with_its_line(
    bird: subprocess.Popen[bytes], tmp_path: Path
) -> None:
    socket, file = tmp_path / "bird.ctl", tmp_path / "bird.conf"
    file.write_text(CONFIGURATION.replace("bgp n1", "bgp n2"), encoding="ascii")
    asked(socket, CONFIGURE)
    eventually_sync(lambda: any(text.startswith("n2 ") for _, text in asked(socket, PROTOCOLS)), within_s=10)
    file.write_text(f"{CONFIGURATION}\nnonsense;\n", encoding="ascii")
    with pytest.raises(Refused) as caught:
        asked(socket, CONFIGURE)
    assert "bird.conf:6" in caught.value.evidence
    assert any(text.startswith("n2 ") for _, text in asked(socket, PROTOCOLS))


@pytest.fixture
def many_routes(bird: subprocess.Popen[bytes], tmp_path: Path) -> None:
    """BIRD needs 0.5 s to read them on an idle machine, and any time on a busy one."""
    routes = "".join(f"route {IPv4Address('10.0.0.0') + at}/32 blackhole;\n" for at in range(400_000))
    (tmp_path / "bird.conf").write_text(f"{CONFIGURATION}protocol static {{ ipv4; {routes} }}", encoding="ascii")


@pytest.mark.usefixtures("many_routes")
def test_busy_bird_is_waited_for(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("ovenbird.host.bgp.bird.BUSY_S", math.inf)
    began_s = time.monotonic()
    assert asked(tmp_path / "bird.ctl", CONFIGURE, timeout_s=0.05)
    assert time.monotonic() - began_s > 0.05


@pytest.mark.usefixtures("many_routes")
def test_bird_that_stays_busy_is_unavailable(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("ovenbird.host.bgp.bird.BUSY_S", 0.01)
    with pytest.raises(Unavailable) as caught:
        asked(tmp_path / "bird.ctl", CONFIGURE, timeout_s=0.05)
    assert caught.value.evidence == "still busy after 0.06 s"


def test_hung_or_missing_bird_is_unavailable(bird: subprocess.Popen[bytes], tmp_path: Path) -> None:
    socket = tmp_path / "bird.ctl"
    with pytest.raises(Unavailable, match="cannot query BIRD"):
        asked(tmp_path / "none.ctl", PROTOCOLS)
    bird.send_signal(signal.SIGSTOP)
    with pytest.raises(Unavailable) as caught:
        asked(socket, PROTOCOLS, timeout_s=0.3)
    assert "no response within 0.3 s" in caught.value.evidence
    bird.send_signal(signal.SIGCONT)
    assert asked(socket, PROTOCOLS)
