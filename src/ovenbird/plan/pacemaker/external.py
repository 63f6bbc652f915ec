"""Whether a Pacemaker that others have set up may run our databases: it needs what ours would have."""

from __future__ import annotations

import re
from collections.abc import Iterator

from ovenbird.model.errors import Problem, Refused
from ovenbird.plan.pacemaker.report import PacemakerReport
from ovenbird.plan.pacemaker.site import RISK, Site


def check_external_pacemaker(site: Site, report: PacemakerReport, conf: str) -> None:
    """Raise Refused with all that speaks against it; `conf` is its corosync.conf."""
    if problems := list(_blockers(site, report, conf)):
        raise Refused(
            "the Pacemaker of this host cannot keep the databases as it is; nothing was changed",
            code="unsafe_site",
            subject=site.cluster,
            problems=problems,
        )


def _blockers(site: Site, report: PacemakerReport, conf: str) -> Iterator[Problem]:
    hosts = {*report.online, *report.offline}
    if unknown := sorted(set(site.hosts) - hosts):
        message = f"it does not know {', '.join(unknown)}, only {', '.join(sorted(hosts))}"
        yield Problem(message=message, hint="add them there first; names must be those of Ovenbird")
    has_device = re.search(r"^\s*device\s*\{", conf, re.M)
    if len(hosts) == 2 and not (report.is_fencing or has_device or site.accepted_risk == RISK):
        message = "it has two hosts, no fencing and no quorum device: both hosts could become active"
        yield Problem(message=message, hint=f"set up either of them there; `--accept-risk {RISK}` goes on without")
