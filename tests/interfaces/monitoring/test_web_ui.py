"""The web UI: untrusted text is never markup, the proxy serves no other site, and stale data is flagged."""

import asyncio
import http.client
import json
import re
import subprocess
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from urllib.parse import quote, urlsplit

import pytest
from bench.sites import SITES
from tests.interfaces.browser import DRIVER, browser
from tests.interfaces.central import Central
from tests.interfaces.command import PROGRAM
from tests.interfaces.drill.report_support import write
from tests.waiting import eventually_sync

from ovenbird.client.client import Client
from ovenbird.controller.service import ControllerService
from ovenbird.model.cluster import Database
from ovenbird.model.records.operations import Activity, Kind, Operation
from ovenbird.operations.records import Records

HOSTILE = "</script><script>window.hostile=1</script><img src=x onerror=window.hostile=2>{{data}}"
TAB = "\ue004"
"""WebDriver's code point for the Tab key."""
SPOIL_TABLES = """
const text = arguments[0], real = window.fetch, row = {name: text, where: text, note: text, state: "unknown"};
window.fetch = async (path, ...more) => {
  const answer = await real(path, ...more);
  if (path !== "v1/page" || !answer.ok) return answer;
  return Response.json({...await answer.json(), tables: [{title: "Workloads", command: "x", count: 7, shown: [row]}]});
};
document.dispatchEvent(new Event("visibilitychange"));
"""
"""Injects a workload whose name another system could have chosen."""


def plant(tier: Central, text: str) -> None:
    """Insert an event with text that a host could have written."""
    row = {"at_ms": 4_000_000_000_000, "host": "c1", "kind": "host.lost", "text": text}
    asked = json.dumps(["Ovenbird", {"op": "insert", "table": "Event", "row": row}])
    socket = f"unix:{tier.layout('c1').database_run(Database.OVENBIRD)}.sock"
    subprocess.run(["ovsdb-client", "transact", socket, asked], check=True, capture_output=True, timeout=30)


def forget(tier: Central) -> None:
    asked = json.dumps(["Ovenbird", {"op": "delete", "table": "Event", "where": [["kind", "==", "host.lost"]]}])
    socket = f"unix:{tier.layout('c1').database_run(Database.OVENBIRD)}.sock"
    subprocess.run(["ovsdb-client", "transact", socket, asked], check=True, capture_output=True, timeout=30)


@pytest.fixture
def planted(tier: Central, api: Client) -> Iterator[None]:
    plant(tier, HOSTILE)
    eventually_sync(lambda: HOSTILE in [one["text"] for one in api.get("/v1/page")["events"][:1]], within_s=10)
    yield
    forget(tier)


@pytest.fixture
def address(tier: Central, tmp_path: Path) -> Iterator[str]:
    """Run `ovenbird ui` and yield the URL that it prints."""
    output = tmp_path / "address"
    command = [*PROGRAM, "--server", f"unix:{tier.socket()}", "ui", "--reports", str(tmp_path)]
    with output.open("wb") as out, subprocess.Popen(command, stdout=out, stderr=subprocess.DEVNULL) as process:
        yield eventually_sync(lambda: output.read_text().strip(), within_s=20)
        process.terminate()


def asked(address: str, path: str, method: str = "GET", **headers: str) -> tuple[int, str, str]:
    """Send a request to the proxy. Return the status, the Content-Security-Policy and the body."""
    with closing(http.client.HTTPConnection("127.0.0.1", urlsplit(address).port, timeout=30)) as connection:
        connection.request(method, path, headers={name.replace("_", "-"): value for name, value in headers.items()})
        answer = connection.getresponse()
        return answer.status, answer.getheader("Content-Security-Policy", ""), answer.read().decode()


def test_untrusted_text_is_embedded_as_data(planted: None, address: str) -> None:
    status, rules, text = asked(address, urlsplit(address).path)
    assert status == 200
    assert "default-src 'none'" in rules
    assert "<img" not in text
    assert text.count("<script") == text.count("</script") == 2
    data = text.partition('id="data" nonce="')[2].partition(">")[2].partition("</script>")[0]
    assert json.loads(data)["events"][0]["text"] == HOSTILE


def test_proxy_serves_only_the_web_ui_itself(address: str) -> None:
    home = urlsplit(address).path
    data = f"{home}v1/page"
    own = {"Sec_Fetch_Mode": "cors", "Sec_Fetch_Site": "same-origin"}
    assert asked(address, data, **own)[0] == 200
    assert asked(address, home, Sec_Fetch_Mode="navigate", Sec_Fetch_Site="cross-site")[0] == 200, "a link was followed"
    for path, headers in (
        (data, {"Host": "evil.example:8660"}),
        (data, {"Origin": "http://evil.example"}),
        (data, {"Sec_Fetch_Mode": "no-cors", "Sec_Fetch_Site": "cross-site"}),
        (data, {"Sec_Fetch_Mode": "cors", "Sec_Fetch_Site": "same-site"}),
    ):
        assert asked(address, path, **headers)[0] == 403, headers
    for path in ("/", "/v1/page", f"/wrong{home}", f"{home}v1/objects", f"{home}../v1/objects"):
        assert asked(address, path)[0] == 404, path
    assert asked(address, data, "POST")[0] == 501, "the proxy is read-only"


@pytest.mark.long
@pytest.mark.skipif(DRIVER is None, reason="no Chromium here: `scripts/setup chromium chromium-driver`")
def test_browser_updates_live_and_flags_stale_data(planted: None, address: str, tier: Central, api: Client) -> None:
    with browser() as window:
        window.open(address)
        assert "DEGRADED" in window.text("#verdict") or "DOWN" in window.text("#verdict")
        assert HOSTILE in window.text("#events"), "the text is shown verbatim"
        own_words = window.text().replace(window.text("#events"), "")  # other tests use such words as object names
        assert not re.search("null|undefined|NaN", own_words)
        assert window.run("return window.hostile ?? null") is None

        network = "kind: Network\nname: live\nspec: {cidr: 10.9.0.0/24}\n"
        api.post("/v1/apply", {"documents": [{"text": network}]})
        eventually_sync(lambda: "created Network/live" in window.text("#events"), within_s=10)
        eventually_sync(lambda: "live" in window.run("return document.querySelector('svg').textContent"), within_s=10)

        window.run(SPOIL_TABLES, HOSTILE)
        eventually_sync(lambda: window.text("#tables").count(HOSTILE) == 3, within_s=10)
        assert "and 6 more" in window.text("#tables")
        assert window.run("return window.hostile ?? null") is None

        api.post("/v1/pause", {"reason": "a new switch", "for_s": 600})
        eventually_sync(lambda: "PAUSED by" in window.text("#verdict"), within_s=10)
        api.delete("/v1/pause")
        eventually_sync(lambda: "PAUSED" not in window.text("#verdict"), within_s=10)

        async def begin_upgrade() -> str:
            async with ControllerService(tier.cluster, "c1") as service:
                request = Operation(kind=Kind.UPGRADE, activity=Activity.UPGRADE, host="n1")
                return (await Records(service).start(request)).id

        id_ = asyncio.run(begin_upgrade())
        eventually_sync(lambda: f"ovenbird operation wait {id_}" in window.text("#verdict"), within_s=10)
        api.delete("/v1/upgrade/hosts/n1")
        eventually_sync(lambda: id_ not in window.text("#verdict"), within_s=10)

        window.run("document.querySelector('#events > a').focus()")
        window.press(TAB)
        eventually_sync(lambda: window.run("return document.activeElement.closest('svg.some') !== null"), within_s=5)

        tier.stop_api()
        try:
            eventually_sync(lambda: "UNKNOWN" in window.text("#verdict"), within_s=20)
            assert "no central host is available" in window.text("#verdict")
        finally:
            tier.start_api()
        window.run("document.dispatchEvent(new Event('visibilitychange'))")  # as when the user returns to the tab
        eventually_sync(lambda: "UNKNOWN" not in window.text("#verdict"), within_s=30)


def test_only_run_reports_are_served_from_the_report_directory(address: str, tmp_path: Path) -> None:
    home, run = urlsplit(address).path, write(tmp_path, 600, seed=1)
    (tmp_path / "index.html").write_text("of no run")
    status, rules, text = asked(address, f"{home}drill?run={run.name}")
    assert (status, text) == (200, (run / "index.html").read_text())
    assert "sandbox" in rules
    for name in ("", ".", f"{run.name}/..", str(run), "\0"):
        assert asked(address, f"{home}drill?run={quote(name)}")[0] == 404, name
    assert asked(address, "/wrong/drills")[0] == 404


@pytest.mark.skipif(DRIVER is None, reason="no Chromium here: `scripts/setup chromium chromium-driver`")
@pytest.mark.long
def test_browser_lists_finished_drills_and_opens_their_reports(address: str, tmp_path: Path) -> None:
    with browser() as window:
        window.open(address)
        eventually_sync(lambda: "No drill reports" in window.text("#drills"), within_s=10)
        (write(tmp_path, 600, seed=1) / "verdict.json").write_text("{")
        write(tmp_path / "<b>a & b #1", 3000, seed=3)
        eventually_sync(lambda: "the limit is 1500 ms" in window.text("#drills"), within_s=10)
        assert re.search(r"gateway-crash.*fail.*30\d\d ms.*unreadable", window.text("#drills"), re.S)
        assert not re.search("null|undefined|NaN", window.text("#drills"))
        window.open(window.run("return document.querySelector('#drills a').href"))
        assert "Reproduce this run" in window.text()


LONG_NAME = "w" * 63
TYPE = "const box = document.getElementById('query'); box.value = arguments[0]; box.dispatchEvent(new Event('input'))"
OVERFLOW = "return document.documentElement.scrollWidth - document.documentElement.clientWidth"


def test_search_finds_any_spelling_of_an_address_and_puts_the_exact_match_first(api: Client) -> None:
    ports = [{"kind": "Port", "name": f"p{n}", "spec": {"network": "n", "address": f"10.9.0.{n}"}} for n in (2, 20)]
    ports[0]["name"], ports[0]["spec"]["mac"] = "z", "02:00:00:00:0a:0b"
    network = {"kind": "Network", "name": "n", "spec": {"cidr": "10.9.0.0/24", "cidr6": "fd00::/64"}}
    api.post("/v1/apply", {"documents": [{"text": json.dumps([network, *ports])}]})

    def found(**query: str) -> list[str]:
        return [one["name"] for one in api.get("/v1/page/search", query=query)["shown"]]

    eventually_sync(lambda: found(q="10.9.0.2") == ["z", "p20"], within_s=10)
    assert found(q="02-00-00-00-0A-0B") == found(q="0200.0000.0a0b") == found(q="FD00:0::ff:fe00:a0b") == ["z"]
    assert (found(about="Port/z"), found(about="Network/n", q="p2")) == (["n"], ["p20"])
    assert api.get("/v1/page/thing", query={"about": "Port/z"})["picture"]["around"] == "Network/n"
    assert "Port/z" in api.get("/v1/page/events", query={"about": "Port/z"})["shown"][0]["text"]


@pytest.mark.long
@pytest.mark.skipif(DRIVER is None, reason="no Chromium here: `scripts/setup chromium chromium-driver`")
@pytest.mark.parametrize("width", [1280, 390])
def test_browser_finds_any_workload_of_the_reference_site(address: str, api: Client, tmp_path: Path, width) -> None:
    long_port = {"kind": "Port", "name": LONG_NAME, "spec": {"network": "r0-n0"}}
    documents = [*SITES["reference"].documents(), long_port]
    api.post("/v1/apply", {"documents": [{"text": json.dumps(documents)}], "force": True}, timeout_s=120)
    port = api.get(f"/v1/objects/Port/{LONG_NAME}")
    with browser(width) as window:

        def shows(selector: str, text: str, picture: str = "") -> None:
            eventually_sync(lambda: text in window.text(selector), within_s=15)
            assert window.run(OVERFLOW) == 0
            assert not re.search("undefined|NaN|Error", window.text())
            window.picture(tmp_path / f"{picture or 'last'}.png")

        window.open(address)
        shows("#picture", "Surroundings of Router/", "overview")
        window.run(TYPE, port["assigned"]["mac"].upper())
        shows("#found", "1 to 1 of 1", "search")
        window.run("document.querySelector('#found tbody a').click()")
        shows("#thing", port["assigned"]["address"])
        shows("#found", "r0-n0", "port")
        window.open(f"{address}#/search?kind=Port")
        shows("#found", "1 to 50 of")
        window.run("document.getElementById('offset Next').click()")
        shows("#found", "51 to 100 of", "list")
        window.open(f"{address}#/Port/gone")
        shows("#trouble", "Port/gone does not exist")
