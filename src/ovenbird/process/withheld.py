"""The daemons that this agent has stopped or does not start, with its reasons. There is one instance per process.

The host report has them. The API reads them directly too, because a host without its databases cannot report.
"""

from __future__ import annotations

from ovenbird.model.reports.facts import Withheld

withheld: dict[str, Withheld] = {}
"""By the daemon's name."""
