"""The module `host`."""

import json

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.ovenbird.cluster.plugins.module_utils.command import ovenbird, result_of

DOCUMENTATION = """
module: host
short_description: Change the settings of a member
description: Runs on a central host. Settings that are not given stay as they are.
options:
  name: {description: The name of the host., type: str, required: true}
  roles: {description: Its roles., type: list, elements: str}
  uplinks: {description: Its interface for each physical network., type: dict}
  tunnel_address: {description: Its address in a separate tunnel network., type: str}
"""


def main() -> None:
    """Run the module."""
    settings = {"roles": {"type": "list", "elements": "str"}, "uplinks": {"type": "dict"}, "tunnel_address": {}}
    module = AnsibleModule({"name": {"required": True}, **settings}, supports_check_mode=True)
    name = module.params["name"]
    ovenbird(module, "wait", "--for=leader", "--timeout=60")  # the agent may have just been started
    spec = ovenbird(module, "get", "host", name)["spec"]
    wanted = {key: module.params[key] for key in settings if module.params[key] is not None}
    if set(wanted.get("roles", ())) == set(spec["roles"]):
        del wanted["roles"]
    manifest = json.dumps({"kind": "Host", "name": name, "spec": spec | wanted})
    outcome = ovenbird(module, "apply", "--file=-", *["--dry-run"] * module.check_mode, data=manifest)
    module.exit_json(**result_of(module, outcome), fields=list(outcome["changes"][0]["fields"]))


if __name__ == "__main__":
    main()
