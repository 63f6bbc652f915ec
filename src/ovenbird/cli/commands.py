"""The command tree: the top-level commands with their help sections, and the old names that still work.

This module holds only data, so that `ovenbird --help` can list the commands without importing them.
"""

from typing import NamedTuple


class Entry(NamedTuple):
    """A top-level command."""

    target: str
    """Where it is defined: `module:attribute`."""
    summary: str
    """The first line of its help. A test keeps the two equal."""


SECTIONS: dict[str, dict[str, Entry]] = {
    "Networks and workloads": {
        "apply": Entry("ovenbird.cli.objects.apply:apply", "Create or update the objects in manifest files."),
        "plan": Entry("ovenbird.cli.objects.apply:plan", "Show what apply would change."),
        "validate": Entry("ovenbird.cli.objects.validate:validate", "Check manifest files without a cluster."),
        "get": Entry("ovenbird.cli.objects.get:get", "List declared objects."),
        "describe": Entry("ovenbird.cli.objects.describe:describe", "Show the details and status of objects."),
        "delete": Entry("ovenbird.cli.objects.delete:delete", "Delete declared objects."),
        "rollback": Entry(
            "ovenbird.cli.objects.rollback:rollback", "Return the network objects to an earlier revision."
        ),
        "wait": Entry("ovenbird.cli.status.wait:wait", "Wait until changes are realised or the cluster is healthy."),
        "port": Entry(
            "ovenbird.cli.workloads.port:port", "Attach, detach and list workloads, and run commands in them."
        ),
    },
    "Monitoring and troubleshooting": {
        "status": Entry(
            "ovenbird.cli.status.status:status", "Show the health of the cluster and what to do about problems."
        ),
        "ui": Entry("ovenbird.cli.status.web_ui:ui", "Serve the read-only web UI on this machine."),
        "events": Entry("ovenbird.cli.status.events:events", "Show the event log, newest first."),
        "check": Entry(
            "ovenbird.cli.diagnosis.check:check", "Check for single points of failure and misconfiguration."
        ),
        "trace": Entry(
            "ovenbird.cli.diagnosis.trace:trace", "Trace a packet's path and show where and why it is dropped."
        ),
        "graph": Entry("ovenbird.cli.objects.graph:graph", "Draw the network topology as Mermaid, SVG or Graphviz."),
        "metrics": Entry("ovenbird.cli.status.metrics:metrics", "Print the Prometheus metrics."),
        "bundle": Entry(
            "ovenbird.cli.diagnosis.bundle:bundle", "Collect logs and cluster state into a support bundle."
        ),
    },
    "Cluster setup and maintenance": {
        "init": Entry("ovenbird.cli.hosts.join:init", "Create a new cluster with this host as its first member."),
        "join": Entry("ovenbird.cli.hosts.join:join", "Join this host to an existing cluster."),
        "host": Entry("ovenbird.cli.hosts.host:host", "List, add, remove and replace hosts, and configure fencing."),
        "gateway": Entry(
            "ovenbird.cli.gateways.gateway:gateway", "List and drain gateways, and move routers between them."
        ),
        "db": Entry("ovenbird.cli.databases.db:db", "Inspect, maintain, convert and recover the databases."),
        "backup": Entry("ovenbird.cli.databases.backup:backup", "Create, list, verify and restore backups."),
        "upgrade": Entry("ovenbird.cli.hosts.upgrade:upgrade", "Plan and run a rolling upgrade of the hosts."),
        "operation": Entry(
            "ovenbird.cli.shell.operations:operation", "List, wait for and abort operations such as upgrades."
        ),
        "pause": Entry("ovenbird.cli.status.pause:pause", "Suspend reconciliation for a time (maintenance mode)."),
        "resume": Entry("ovenbird.cli.status.pause:resume", "End a pause and resume reconciliation."),
    },
    "Access and security": {
        "login": Entry("ovenbird.cli.access.login:login", "Log in to a cluster from this machine."),
        "context": Entry(
            "ovenbird.cli.access.login:context", "Switch between the clusters that you have logged in to."
        ),
        "access": Entry("ovenbird.cli.access.users:access", "Grant, list and revoke remote access for users."),
        "client": Entry("ovenbird.cli.access.clients:client", "Connect Neutron, Incus or another system to NB and SB."),
        "cert": Entry("ovenbird.cli.access.certificates:cert", "Manage host certificates, the CA and TLS."),
        "ipsec": Entry("ovenbird.cli.ipsec.commands:ipsec", "Turn the encryption of tunnels on or off."),
    },
    "Labs and failure drills": {
        "lab": Entry("ovenbird_lab.cli.lab:lab", "Run a whole cluster on this machine."),
        "drill": Entry("ovenbird_lab.cli.drill:drill", "Inject faults and measure the outage."),
    },
    "Help and tools": {
        "docs": Entry("ovenbird.cli.manual:docs", "Print a page of the manual, or list the pages."),
        "example": Entry("ovenbird.cli.manual:example", "Print an example file, or list the examples."),
        "schema": Entry("ovenbird.cli.objects.schema:schema", "Print the JSON Schema of manifests."),
        "completion": Entry("ovenbird.cli.completion:completion", "Print the completion script for bash, zsh or fish."),
        "version": Entry("ovenbird.cli.version:version", "Print the version."),
    },
}
"""The commands that `ovenbird --help` lists, by heading, with the most frequently used ones first."""

INTERNAL = {"agent": Entry("ovenbird.cli.hosts.agent:agent", "Run this host's agent in the foreground.")}
"""Commands that systemd runs. They are documented in the reference, but not listed in the help."""


LOCAL_ONLY = frozenset(
    {
        "agent",
        "backup",
        "bundle",
        "db exec",
        "db export",
        "db import",
        "db recover",
        "drill",
        "host fencing",
        "host reset",
        "host uninstall",
        "host witness",
        "init",
        "port connect",
        "port disconnect",
        "join",
        "lab",
    }
)
"""Commands that need the local machine's files, daemons or root privileges, and so refuse --context and --bundle."""

NOT_FOR_LABS = (LOCAL_ONLY - {"backup", "bundle", "db exec", "drill", "lab"}) | {"backup create", "backup list"}
"""Commands that refuse --lab, because they would act on the machine that runs the lab."""

BUNDLE_COMMANDS = ("status", "check", "events", "get", "graph", "gateway", "db", "host")
"""The top-level commands that accept --bundle. Their subcommands that change something still fail."""
