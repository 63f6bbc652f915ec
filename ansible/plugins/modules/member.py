"""The module `member`."""

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.ovenbird.cluster.plugins.module_utils.command import ovenbird

DOCUMENTATION = """
module: member
short_description: Create a cluster on this host, or join one
description: Runs C(ovenbird join) if O(token) is given, and otherwise C(ovenbird init). In check mode, it runs neither.
options:
  name: {description: The name of the host., type: str, required: true}
  token: {description: A join token., type: str}
  roles: {description: Its roles., type: list, elements: str, default: []}
  uplinks: {description: Its interface for each physical network., type: dict, default: {}}
  address: {description: The address at which other hosts reach it., type: str}
  tunnel_address: {description: Its address in a separate tunnel network., type: str}
  init_options: {description: Further options of C(ovenbird init)., type: list, elements: str, default: []}
"""


def main() -> None:
    """Run the module."""
    arguments = {
        "name": {"required": True},
        "token": {"no_log": True},
        "uplinks": {"type": "dict", "default": {}},
        **{name: {} for name in ("address", "tunnel_address")},
        **{name: {"type": "list", "elements": "str", "default": []} for name in ("roles", "init_options")},
    }
    module = AnsibleModule(arguments, supports_check_mode=True)
    given, joins = module.params, module.params["token"] is not None
    is_pair = not joins and any("active-backup" in word for word in given["init_options"])
    options = {
        "name": given["name"],
        "roles": ",".join(given["roles"]),
        "host-address" if is_pair else "address": given["address"],
        "tunnel-address": given["tunnel_address"],
    }
    words = [f"--{name}={value}" for name, value in options.items() if value]
    words += [f"--uplink={physnet}={interface}" for physnet, interface in given["uplinks"].items()]
    words += [] if joins else given["init_options"]
    diff = {"prepared": f"ovenbird {'join TOKEN' if joins else 'init'} {' '.join(words)}"}
    command = ["join", given["token"]] if joins else ["init"]
    module.exit_json(changed=module.check_mode or ovenbird(module, *command, *words)["changed"], diff=diff)


if __name__ == "__main__":
    main()
