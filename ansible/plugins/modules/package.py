"""The module `package`."""

import re

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.ovenbird.cluster.plugins.module_utils.command import ovenbird

DOCUMENTATION = """
module: package
short_description: Install or upgrade the Debian package
description:
  - Unlike M(ansible.builtin.apt), it installs a file together with its dependencies, so that Debian's OVN never starts.
  - It removes no package, and never installs an older version.
options:
  file: {description: A package file on the host instead of apt's candidate., type: path}
  update_cache: {description: 'Update the package lists first, also in check mode.', type: bool, default: false}
"""
APT = "apt-get", "--yes", "--no-install-recommends", "--no-remove", "-oDPkg::Lock::Timeout=120"


def main() -> None:
    """Run the module."""
    arguments = {"file": {"type": "path"}, "update_cache": {"type": "bool", "default": False}}
    module = AnsibleModule(arguments, supports_check_mode=True)
    module.run_command_environ_update = {"DEBIAN_FRONTEND": "noninteractive", "LC_ALL": "C.UTF-8"}
    install = [*APT, "install", module.params["file"] or "ovenbird"]
    if module.params["update_cache"]:
        module.run_command(["apt-get", "update"], check_rc=True)
    _, state, _ = module.run_command(
        ["dpkg-query", "--show", "--showformat=${db:Status-Status} ${Version}", "ovenbird"]
    )
    is_interrupted = state.startswith(("half-", "unpacked"))
    _, plan, _ = module.run_command([*install, "--simulate"], check_rc=not is_interrupted)
    new = re.search(r"^Inst ovenbird (?:\[\S+\] )?\((\S+)", plan, re.MULTILINE)
    result = {"changed": bool(new) or is_interrupted, "is_interrupted": is_interrupted}
    result |= {"is_pending": result["changed"]}
    if new:
        result["diff"] = {"before": f"{state.partition(' ')[2]}\n", "after": f"{new[1]}\n"}
    if module.check_mode:
        module.exit_json(**result)
    if is_interrupted:
        module.run_command(["dpkg", "--configure", "--pending"])  # apt reports what this leaves undone
    module.run_command(install, check_rc=True)
    module.exit_json(**result, version=ovenbird(module, "version")["version"])


if __name__ == "__main__":
    main()
