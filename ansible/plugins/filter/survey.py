"""The filter `survey`, which decides from the answers of all hosts whether a cluster exists."""

from collections.abc import Callable, Mapping, Sequence
from typing import Any

from ansible.errors import AnsibleFilterError

DOCUMENTATION = """
name: survey
short_description: Find the cluster in the results of a loop over M(ovenbird.cluster.membership_info)
description:
  - Returns the members, and a central host that serves the cluster or is to create it.
  - Fails if there are two clusters, or if there is none and a host has not answered.
positional: hostvars
options:
  hostvars: {description: The variables of all hosts., type: dict, required: true}
"""


def survey(results: Sequence[Mapping[str, Any]], hostvars: Mapping[str, Any]) -> dict[str, Any]:
    """Return `members`, `central` and `silent`."""
    answers = {each["item"]: each for each in results if "is_member" in each}
    members = {name: each for name, each in answers.items() if each["is_member"]}
    clusters: dict[str, list[str]] = {}
    for name, each in members.items():
        clusters.setdefault(each["cluster_uuid"], []).append(name)
    if len(clusters.keys() - {""}) > 1:  # an agent stores the UUID when it first reaches the databases
        found = "; ".join(f"{uuid} on {', '.join(names)}" for uuid, names in clusters.items() if uuid)
        raise AnsibleFilterError(
            f"the hosts belong to different clusters: {found}. Nothing was changed. "
            "Run `ovenbird host reset` on those of the wrong one, or remove them from the inventory"
        )
    silent = [each["item"] for each in results if each["item"] not in answers]
    if silent and not members:
        raise AnsibleFilterError(
            f"no cluster is created, because {', '.join(silent)} did not answer and may be in one. "
            "Start them, or remove them from the inventory"
        )
    staying = [name for name in answers if "central" in hostvars[name].get("ovenbird_roles", ["central"])]
    if members:
        centrals = [name for name, each in members.items() if each["is_central"]]
        candidates = sorted(centrals, key=lambda name: name not in staying)
        lack = "no central host of the cluster has answered; see `ovenbird docs disaster-recovery`"
    else:
        candidates, lack = staying, "no host has the role central in ovenbird_roles"
    if not candidates:
        raise AnsibleFilterError(lack)
    return {"members": list(members), "central": candidates[0], "silent": silent}


class FilterModule:
    """Ansible finds the filters through this class."""

    def filters(self) -> dict[str, Callable[..., Any]]:
        """Return the filters by name."""
        return {"survey": survey}
