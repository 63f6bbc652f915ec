"""The manual's site, built by scripts/docs and searched in a browser as an operator would."""

import functools
import subprocess
import threading
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer

import pytest
from tests.documentation import ROOT
from tests.interfaces.browser import CHROMIUM, DRIVER, browser
from tests.waiting import eventually_sync

pytestmark = [
    pytest.mark.skipif(not (CHROMIUM and DRIVER), reason="needs chromium and chromium-driver"),
    pytest.mark.long,
]
FIRST_RESULT = {
    "split brain": "how-to/two-hosts",
    "quorum": "explanation/database-ha",
    "VIP": "how-to/virtual-ips",
    "DVR": "how-to/nat",
    "STONITH": "how-to/fencing",
    "rolling upgrade": "how-to/upgrade",
    "MTU": "how-to/vlan-mtu",
    "firewall": "requirements",
    "rollback": "how-to/rollback",
}
STATE = "return document.querySelector('.md-search-result__meta').textContent"
RESULTS = (
    "return [...document.querySelectorAll('.md-search-result__item > a')].map(link => [link.pathname, link.search])"
)


class QuietHandler(SimpleHTTPRequestHandler):
    def log_message(self, *_):
        pass


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    """Yield a browser and the URL of the built site."""
    folder = tmp_path_factory.mktemp("site")
    subprocess.run([ROOT / "scripts/docs", "build", "--quiet", "--site-dir", folder], check=True, timeout=300)
    with ThreadingHTTPServer(("127.0.0.1", 0), functools.partial(QuietHandler, directory=folder)) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            with browser() as window:
                yield window, f"http://127.0.0.1:{server.server_port}"
        finally:
            server.shutdown()


@pytest.mark.parametrize("query", FIRST_RESULT)
def test_search_finds_the_page_of_the_topic_first(site, query):
    window, url = site
    window.open(url)
    eventually_sync(lambda: "Type to start" in window.run(STATE), within_s=30)
    window.run("document.querySelector('.md-search__input').focus()")
    window.press(*query)

    def first_page():
        """Return the first result once the links highlight the whole query, and not just its first letters."""
        results = window.run(RESULTS)
        is_complete = any(search == "?h=" + query.lower().replace(" ", "+") for _, search in results)
        return is_complete and results[0][0].strip("/")

    assert eventually_sync(first_page, within_s=30) == FIRST_RESULT[query]
