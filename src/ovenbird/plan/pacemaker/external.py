"""Checks that an externally managed Pacemaker meets the same requirements as one that Ovenbird sets up."""

import re
from collections.abc import Iterator

from ovenbird.model.errors import Problem, Refused
from ovenbird.plan.pacemaker.report import PacemakerReport
from ovenbird.plan.pacemaker.site import RISK, Site


def check_external_pacemaker(site: Site, report: PacemakerReport, conf: str) -> None:
    """Raise Refused with all problems of this Pacemaker. `conf` is the content of its corosync.conf."""
    if problems := list(_blockers(site, report, conf)):
        raise Refused(
            "the existing Pacemaker cluster on this host cannot run the databases safely; nothing was changed",
            code="unsafe_site",
            subject=site.cluster,
            problems=problems,
        )


def _blockers(site: Site, report: PacemakerReport, conf: str) -> Iterator[Problem]:
    hosts = {*report.online, *report.offline}
    if unknown := sorted(set(site.hosts) - hosts):
        message = f"Pacemaker does not know {', '.join(unknown)}; its nodes are {', '.join(sorted(hosts))}"
        yield Problem(message=message, hint="add them to Pacemaker first, with the same names as in Ovenbird")
    has_device = re.search(r"^\s*device\s*\{", conf, re.M)
    if len(hosts) == 2 and not (report.is_fencing or has_device or site.accepted_risk == RISK):
        message = "Pacemaker has two nodes, no fencing and no quorum device, which allows split brain"
        yield Problem(
            message=message,
            hint="configure fencing or a quorum device, or continue without them with `--accept-risk split-brain`",
        )
