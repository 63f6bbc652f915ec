"""The settings that the central hosts of a new cluster take from the backup of the lost one."""

from ovenbird.model.objects.kinds import Cluster, Declared, Host, Spec
from ovenbird.plan.backups.hosts import inherited_settings
from ovenbird.plan.objects.inventory import Inventory

NEW = Host(address="10.0.0.9", roles=("central", "gateway"), uplinks={"ext": "eth1"}, zone="new")
ADOPTED = NEW.model_copy(
    update={
        "address": "10.0.0.1",
        "zone": "old",
        "chassis": "6f1c",
        "hostname": "h1.example",
        "bridges": {"ext": "br-ex"},
    }
)


def inventory(cluster: str, settings: Cluster, host: Host) -> Inventory:
    specs: dict[str, Spec] = {cluster: settings, "h1": host}
    return Inventory(Declared(kind=type(spec).__name__, name=name, spec=spec) for name, spec in specs.items())


def test_new_host_gets_what_it_has_not_set_and_a_warning_about_its_chassis_name():
    backup = inventory("lost", Cluster(manage_foreign_routers=True, underlay_mtu=9000), ADOPTED)
    documents, (warning,) = inherited_settings(backup, inventory("new", Cluster(), NEW), "new")
    assert {each.name: each.spec for each in documents} == {
        "h1": NEW.model_copy(update={"hostname": "h1.example", "bridges": {"ext": "br-ex"}}),
        "new": Cluster(manage_foreign_routers=True),
    }
    assert "--roles central,gateway --uplink ext=eth1 --chassis 6f1c" in warning.hint


def test_nothing_changes_if_the_settings_are_there():
    same = inventory("c", Cluster(manage_foreign_routers=True), ADOPTED)
    assert inherited_settings(same, same, "c") == ([], [])
