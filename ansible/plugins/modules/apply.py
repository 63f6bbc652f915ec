"""The module `apply`."""

import json

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.ovenbird.cluster.plugins.module_utils.command import ovenbird, result_of

DOCUMENTATION = """
module: apply
short_description: Apply Ovenbird manifests
description:
  - Runs C(ovenbird apply) on a central host, or with O(token) on any machine that has the command.
  - It supports check mode and diff mode.
options:
  files: {description: Files and directories on the target. Subdirectories are read too., type: list, elements: path}
  content: {description: The text of a manifest., type: str}
  objects: {description: 'Objects with the keys kind, name and spec.', type: list, elements: dict}
  set: {description: The set that owns the objects., type: str}
  prune: {description: Delete the objects of the set that are not given., type: bool, default: false}
  take_over: {description: Proceed even if another set owns an object., type: bool, default: false}
  force: {description: Proceed even if running workloads would be disconnected., type: bool, default: false}
  wait: {description: Wait until every chassis has applied the change., type: bool, default: false}
  event_message: {description: Text that C(ovenbird events) shows with the change., type: str}
  token: {description: A login token., type: str}
"""
EXAMPLES = """
- name: Declare the networks of the shop
  ovenbird.cluster.apply:
    content: "{{ lookup('ansible.builtin.file', 'shop.yaml') }}"
    set: shop
    prune: true
"""
RETURN = """
changes: {description: The objects that change., type: list, returned: success}
revision: {description: The revision of the desired state., type: int, returned: success}
"""
FLAGS = ("prune", "take_over", "force", "wait")


def main() -> None:
    """Run the module."""
    arguments = {
        "files": {"type": "list", "elements": "path"},
        "objects": {"type": "list", "elements": "dict"},
        "token": {"type": "str", "no_log": True},
        **{name: {"type": "str"} for name in ("content", "set", "event_message")},
        **{name: {"type": "bool", "default": False} for name in FLAGS},
    }
    module = AnsibleModule(
        arguments,
        supports_check_mode=True,
        required_one_of=[("files", "content", "objects")],
        mutually_exclusive=[("content", "objects")],
    )
    given = module.params
    text = given["content"] if given["objects"] is None else json.dumps(given["objects"])
    files = [*(given["files"] or ()), *(() if text is None else ("-",))]
    words = [f"--file={each}" for each in files] + [f"--{name.replace('_', '-')}" for name in FLAGS if given[name]]
    texts = {"set": given["set"], "message": given["event_message"]}
    words += [f"--{name}={value}" for name, value in texts.items() if value is not None]
    words += ["--dry-run"] * module.check_mode
    environment = {} if given["token"] is None else {"OVENBIRD_TOKEN": given["token"]}
    outcome = ovenbird(module, "apply", "--recursive", *words, data=f"{text or ''}\n", environ_update=environment)
    module.exit_json(**result_of(module, outcome))


if __name__ == "__main__":
    main()
