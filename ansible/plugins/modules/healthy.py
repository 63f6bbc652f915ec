"""The module `healthy`."""

import json
import time

from ansible.module_utils.basic import AnsibleModule

DOCUMENTATION = """
module: healthy
short_description: Wait until the cluster is healthy
description: Runs on a central host, and fails with the cluster's status if the time runs out.
options:
  versions: {description: The version of Ovenbird that some hosts must report first., type: dict, default: {}}
  timeout_s: {description: The time limit in seconds., type: int, default: 300}
"""


def lacking_version(module: AnsibleModule) -> list[str]:
    """Return the hosts that do not report their wanted version. Until then, the status describes their old agents."""
    status, output, _ = module.run_command(["ovenbird", "upgrade", "status", "-ojson"])
    reported = (
        {} if status else {each["host"]: each["versions"].get("ovenbird") for each in json.loads(output)["hosts"]}
    )
    return [host for host, version in module.params["versions"].items() if reported.get(host) != version]


def main() -> None:
    """Run the module."""
    arguments = {"versions": {"type": "dict", "default": {}}, "timeout_s": {"type": "int", "default": 300}}
    module = AnsibleModule(arguments, supports_check_mode=True)
    until_s = time.monotonic() + module.params["timeout_s"]
    while (hosts := module.params["versions"] and lacking_version(module)) and time.monotonic() < until_s:
        time.sleep(1)
    timeout = f"--timeout={max(1, until_s - time.monotonic()):.0f}"
    if hosts or module.run_command(["ovenbird", "wait", "--for=healthy", timeout])[0]:
        _, output, errors = module.run_command(["ovenbird", "status"])
        what = f"{', '.join(hosts)} does not run the new version" if hosts else "the cluster is not healthy"
        module.fail_json(msg=f"{what}, so no further host is changed", stdout=output + errors)
    module.exit_json(changed=False)


if __name__ == "__main__":
    main()
