"""The JUnit output of `ovenbird check connectivity`."""

from xml.etree import ElementTree

from ovenbird.cli.diagnosis.connectivity import as_junit

PING = {
    "about": "network",
    "from": "Port/vm1",
    "to": "Port/vm2 (192.168.1.2)",
    "host": "n1",
    "bytes": 1442,
    "why": None,
}
WHY = {"rule": "host_dead", "message": "n2 is <dead>", "hint": "see `ovenbird status`"}


def test_each_probe_is_a_test_case_and_those_without_a_reply_fail() -> None:
    pings = [{**PING, "state": "answered"}, {**PING, "state": "silent", "why": WHY}, {**PING, "state": "refused"}]
    suite = ElementTree.fromstring(as_junit({"cluster": "blue", "pings": pings}))
    assert (suite.get("tests"), suite.get("failures")) == ("3", "1")
    assert [[part.tag for part in case] for case in suite] == [[], ["failure"], ["skipped"]]
    assert suite.findtext("testcase/failure") == "n2 is <dead> see `ovenbird status`"
