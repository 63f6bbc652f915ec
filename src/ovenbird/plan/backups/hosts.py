"""The settings that a new cluster takes from the backup of the lost one, because foreign rows depend on them. Pure."""

import shlex

from ovenbird.model.errors import Problem
from ovenbird.model.manifests.documents import Document
from ovenbird.model.objects.kinds import Cluster, Host
from ovenbird.plan.objects.inventory import Inventory
from ovenbird.plan.operations.replacement import INHERITED, inherit


def join_options(name: str, host: Host) -> str:
    """Return the options of `init` and `join` that give a new machine the place of a lost host."""
    words = ["--roles", ",".join(host.roles)]
    words += [word for physnet, interface in host.uplinks.items() for word in ("--uplink", f"{physnet}={interface}")]
    words += ["--tunnel-address", host.tunnel_address] if host.tunnel_address else []
    return shlex.join(words + (["--chassis", host.chassis] if host.chassis not in ("", name) else []))


def inherited_settings(backup: Inventory, current: Inventory, cluster: str) -> tuple[list[Document], list[Problem]]:
    """Return the changes to the declared Host and Cluster objects, and warnings. What they have set is kept."""
    documents, warnings = [], []
    for name in sorted(backup.of_kind("Host")):
        old, new = backup.spec(Host, name), current.spec(Host, name)
        if old is None or new is None:
            continue
        if (merged := inherit(old, new, (*INHERITED, "hostname"))) != new:
            documents.append(Document("Host", name, merged))
        if (old.chassis or name) != (new.chassis or name):
            message = (
                f"had the chassis name {old.chassis or name} and now has {new.chassis or name}, so the routers and "
                "ports of other systems that name the old one will not use this host"
            )
            hint = f"remove the host, and join it again with `{join_options(name, old)}`"
            warnings.append(Problem(message=message, kind="Host", name=name, hint=hint))
    # Without it, the controller would undo the edits of the gateway lists while their gateways cannot follow.
    before = (backup.spec(Cluster, name) for name in backup.of_kind("Cluster"))
    settings = current.spec(Cluster, cluster)
    if settings and not settings.manage_foreign_routers and any(old and old.manage_foreign_routers for old in before):
        documents.append(Document("Cluster", cluster, settings.model_copy(update={"manage_foreign_routers": True})))
    return documents, warnings
