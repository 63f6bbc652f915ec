"""Finds the VLAN tags of other systems that an upgrade of ovn-northd would clear. Pure."""

from collections.abc import Iterable, Iterator

from ovenbird.model.errors import Problem
from ovenbird.model.problems import first_few
from ovenbird.plan.capabilities import may_start_clearing_tags
from ovenbird.plan.northbound.view import ActualRow


def endangered_tags(ports: Iterable[ActualRow], centrals: Iterable[str], coming: str) -> Iterator[Problem]:
    """Yield a problem if there are any. `centrals` has the central hosts' versions of OVN."""
    if not any(may_start_clearing_tags(running, coming) for running in centrals):
        return
    names = sorted(
        row["name"]
        for row in (port.columns for port in ports if not port.owner)
        if row["tag"] and not (row["tag_request"] or (row["tag_request"] == 0 and row.get("parent_name")))
    )
    if names:
        yield Problem(
            message=f"OVN 26.03.2 and later clear the VLAN tags of {first_few(names)}, which have no tag_request",
            hint="upgrade the system that created them, or run `ovenbird db exec ovn-nbctl set Logical_Switch_Port "
            "PORT tag_request=TAG` for each",
        )
