"""The fixtures of the tests at generated sites. OVENBIRD_SEED and OVENBIRD_SITES choose other or more sites."""

import os

import pytest
from tests.lab.differential.bench import Bench
from tests.lab.differential.probes import generate, most_varied
from tests.lab.differential.sites import DeclaredSite
from tests.lab.workloads.internal_load_balancers_support import capabilities_of

from ovenbird_lab.lab.lab import Lab

SEED = int(os.environ.get("OVENBIRD_SEED", "1"))
SITES = int(os.environ.get("OVENBIRD_SITES", "0"))
VARIED_SITES, CANDIDATES = 12, 100


@pytest.fixture(scope="module")
def bench(shared_lab: Lab) -> Bench:
    found = Bench(shared_lab)
    found.prepare()
    return found


@pytest.fixture(scope="module")
def sites(bench: Bench) -> list[DeclaredSite]:
    generated = generate(SITES or CANDIDATES, SEED)
    capabilities = capabilities_of(bench.central())
    if not capabilities.proxies_neighbor_discovery:
        generated = [site.without_internal_address6() for site in generated]
    if capabilities.arp_proxy_answers_localnet:
        generated = [site.without_balancers_in_vlans() for site in generated]
    return list(map(bench.accepted, generated if SITES else most_varied(generated, VARIED_SITES)))
