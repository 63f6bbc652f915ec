"""`max_connections` becomes `ct-zone-limit` once all hosts have a release that knows it."""

from dataclasses import replace

import pytest
from tests.core.samples import BLUE, CONTEXT, PUBLIC, R1, VM1

from ovenbird.model.objects.kinds import Declared
from ovenbird.plan.capabilities import NB_SCHEMAS, Capabilities
from ovenbird.plan.northbound.compile import compile_object
from ovenbird.plan.objects.inventory import Inventory


def limits(subject: Declared, release: str, max_connections: int | None) -> dict[str, str]:
    limited = replace(subject, spec=subject.spec.model_copy(update={"max_connections": max_connections}))
    objects = [limited if declared is subject else declared for declared in (PUBLIC, R1, BLUE, VM1)]
    context = replace(CONTEXT, capabilities=Capabilities(NB_SCHEMAS[release]))
    options = {
        row.table: row.columns.get("options", {}) for row in compile_object(subject.key, Inventory(objects), context)
    }
    return {table: values["ct-zone-limit"] for table, values in options.items() if "ct-zone-limit" in values}


@pytest.mark.parametrize(("subject", "table"), [(VM1, "Logical_Switch_Port"), (R1, "Logical_Router")])
def test_limit_is_an_option_from_24_09(subject: Declared, table: str) -> None:
    assert limits(subject, "24.09", 30) == {table: "30"}
    assert limits(subject, "24.09", None) == {}
    assert limits(subject, "24.03", 30) == {}
