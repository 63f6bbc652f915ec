"""Runs the `ovenbird` command for a module, and turns its results into Ansible's."""

import json
from collections.abc import Mapping
from typing import Any

from ansible.module_utils.basic import AnsibleModule


def ovenbird(module: AnsibleModule, *words: str, **options: Any) -> dict[str, Any]:
    """Return the JSON output of a command, or fail the module with its error."""
    program = module.get_bin_path("ovenbird", required=True)
    status, output, errors = module.run_command([program, *words, "-ojson"], expand_user_and_vars=False, **options)
    if status:
        module.fail_json(msg=errors.strip() or output, rc=status)
    return json.loads(output)


def result_of(module: AnsibleModule, outcome: Mapping[str, Any]) -> dict[str, Any]:
    """Return the result of an `ovenbird apply`, with a diff for each changed object."""
    for each in outcome["warnings"]:
        module.warn(f"{each['kind']}/{each['name']}: {each['message']}" if each["kind"] else each["message"])
    for each in outcome["widens"]:
        module.warn(f"widens access: {', '.join(each['objects'])}: {each['message']}")
    changes = [each for each in outcome["changes"] if each["action"] != "unchanged"]
    return {
        "changed": bool(changes),
        "changes": changes,
        "revision": outcome["revision"],
        "diff": [*map(_diff, changes)],
    }


def _diff(change: Mapping[str, Any]) -> dict[str, Any]:
    diff: dict[str, Any] = {}
    for at, (side, absent_by) in enumerate((("before", "create"), ("after", "delete"))):
        fields = {name: values[at] for name, values in change["fields"].items() if values[at] is not None}
        diff[side] = {} if change["action"] == absent_by else {"name": change["name"], **fields}
        diff[f"{side}_header"] = f"{change['kind']}/{change['name']}"
    return diff
