"""What `test_evidence.py` shares with other tests."""

from tests.lab.cluster.site import RunningCluster
from tests.waiting import eventually_sync, exactly

NAMED_WITHIN_S = exactly(30)


def reported(site: RunningCluster, rule: str, subject: str) -> str:
    """Return the messages of a rule about a subject."""
    found = [one for one in site.status()["reasons"] if (one["rule"], one["subject"]) == (rule, subject)]
    return "; ".join(one["message"] for one in found)


def expect(site: RunningCluster, rule: str, subject: str, text: str) -> None:
    eventually_sync(lambda: text in reported(site, rule, subject), within_s=NAMED_WITHIN_S, every_s=0.5)
