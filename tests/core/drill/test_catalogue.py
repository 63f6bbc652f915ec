"""Every drill in the catalogue refers only to existing faults, parameters and targets."""

import pytest

from ovenbird.model.errors import UserError
from ovenbird_lab.drill.catalogue.all import BY_NAME, DRILLS, PACEMAKER, select_drills
from ovenbird_lab.drill.catalogue.script import Drill
from ovenbird_lab.drill.run import fault
from ovenbird_lab.drill.run.targets import ACTIVE_GATEWAY_OF, IT, SEVERAL, SINGLE, TARGET_SUFFIX


@pytest.mark.parametrize("drill", DRILLS, ids=lambda drill: drill.name)
def test_drill_uses_known_faults_targets_and_parameters(drill: Drill) -> None:
    assert drill.what
    assert all("*" not in name[:-1] for name in drill.expect.streams), (
        "a wildcard is allowed only at the end of a pattern"
    )
    for inject in drill.faults:
        assert inject.kind == "noop" or inject.kind in fault.FAULTS
        assert inject.target in (*SINGLE, *SEVERAL, IT) or inject.target.startswith(ACTIVE_GATEWAY_OF)
        if inject.kind != "noop":
            names = {name.removesuffix(TARGET_SUFFIX) for name in inject.params}
            assert names <= set(fault.parameters(inject.kind))
        for name, value in inject.params.items():
            assert not name.endswith(TARGET_SUFFIX) or value in (*SINGLE, *SEVERAL, IT)


def test_names_are_unique_and_selectable() -> None:
    assert len(BY_NAME) == len(DRILLS)
    usual = tuple(drill for drill in DRILLS if drill.needs.gateways <= 2 and not drill.needs.active_backup)
    assert select_drills(("noop", "all")) == (BY_NAME["noop"], *usual)
    assert {drill.name for drill in DRILLS} - {drill.name for drill in usual} == {
        "gateway-many-routers",
        "gateway-heal",
        "zone-power-off",
        *(drill.name for drill in PACEMAKER),
    }
    with pytest.raises(UserError) as caught:
        select_drills(("gateway-crush",))
    assert "gateway-crash" in caught.value.hint
