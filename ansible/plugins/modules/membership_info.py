"""The module `membership_info`."""

from pathlib import Path

from ansible.module_utils.basic import AnsibleModule

DOCUMENTATION = """
module: membership_info
short_description: Say which cluster this host is in
description: Reads the host's files, so it needs neither the package nor a running agent.
"""
STATE = Path("/var/lib/ovenbird")
STATIC_FILE = Path("/etc/ovenbird/cluster.yaml")


def main() -> None:
    """Run the module."""
    module = AnsibleModule({}, supports_check_mode=True)
    files = {each.name for each in STATE.iterdir()} if STATE.is_dir() else set()
    if STATIC_FILE.exists():
        module.fail_json(msg=f"this host is configured by {STATIC_FILE}, which the playbook does not manage")
    uuid = (STATE / "cluster.uuid").read_text().strip() if "cluster.uuid" in files else ""
    module.exit_json(is_member="cluster.yaml" in files, cluster_uuid=uuid, is_central="ovenbird.db" in files)


if __name__ == "__main__":
    main()
