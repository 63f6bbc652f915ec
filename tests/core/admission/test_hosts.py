"""Address changes of central hosts: one at a time, and never the only central host."""

import pytest

from ovenbird.controller.store.proposals import admitted
from ovenbird.controller.store.state import DeclaredState
from ovenbird.model.cluster import Cluster, Role
from ovenbird.model.cluster import Host as Described
from ovenbird.model.errors import UserError
from ovenbird.model.manifests.documents import parse_documents
from ovenbird.model.objects.kinds import Cluster as Settings
from ovenbird.model.objects.kinds import Declared, Host


def declared(centrals: int) -> DeclaredState:
    """Return a state with this many central hosts and one compute host."""
    state = DeclaredState()
    state.inventory.put(Declared(kind="Cluster", name="blue", spec=Settings()))
    for number in range(1, centrals + 2):
        roles = ("central",) if number <= centrals else ("compute",)
        spec = Host(address=f"10.0.0.{number}", roles=roles)
        state.inventory.put(Declared(kind="Host", name=f"h{number}", spec=spec))
    return state


def change(centrals: int, addresses: dict[str, str]) -> str:
    """Apply new addresses and return the problems as text."""
    state = declared(centrals)
    described = Described(name="h1", address="10.0.0.1", roles=frozenset({Role.CENTRAL}))
    cluster = Cluster(name="blue", hosts=(described,), declared=True)
    lines = []
    for name, address in addresses.items():
        spec = state.inventory.spec(Host, name)
        assert spec is not None
        lines.append(f"{{kind: Host, name: {name}, spec: {{address: {address}, roles: [{', '.join(spec.roles)}]}}}}")
    try:
        admitted(state, cluster, parse_documents("\n---\n".join(lines), "hosts.yaml"))
    except UserError as error:
        return " ".join(f"{problem.message}: {problem.hint}" for problem in error.problems)
    return ""


def test_one_central_host_gets_a_new_address() -> None:
    assert change(3, {"h2": "10.0.0.22"}) == ""


@pytest.mark.parametrize(
    ("centrals", "addresses", "why"),
    [
        (
            1,
            {"h1": "10.0.0.11"},
            "the only central host cannot change its address, which is 10.0.0.1: first add another central host with "
            "`ovenbird host add",
        ),
        (3, {"h1": "10.0.0.11", "h2": "10.0.0.22"}, "h1, h2 cannot change their addresses at the same time"),
        (3, {"h2": "10.0.0.3"}, "10.0.0.3"),
        (3, {"h4": "10.0.0.44"}, "cannot be changed; it is 10.0.0.4: run `ovenbird host remove h4`"),
    ],
)
def test_unsafe_address_change_is_refused(centrals: int, addresses: dict[str, str], why: str) -> None:
    assert why in change(centrals, addresses)
