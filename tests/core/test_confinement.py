"""Tests and benchmarks have no route off the machine. Nothing here sends a packet."""

import json
import os
import subprocess
import sys

import pytest
from tests import confinement
from tests.cache import CHECKOUT, NotPrepared, cached

WITH_A_ROUTE = 'ip link add out up type veth && ip link set veth0 up && ip route add default dev out && exec "$@"'
PYTEST = ("-m", "pytest", "-q", "-p", "no:cacheprovider", f"{__file__}::test_only_loopback_has_routes")
BENCHMARK = f"import bench.line, runpy; runpy.run_path({__file__!r})['test_only_loopback_has_routes']()"


def test_only_loopback_has_routes():
    routes = json.loads(subprocess.check_output(["ip", "-json", "route", "show", "table", "all"], timeout=60))
    assert {route["dev"] for route in routes} == {"lo"}


@pytest.mark.parametrize(
    "words",
    [(*PYTEST, "--noconftest"), (*PYTEST, "-o", "addopts=-p no:schemathesis"), ("-c", BENCHMARK)],
    ids=["without-conftest", "without-options", "benchmark"],
)
def test_run_leaves_a_namespace_that_has_a_default_route(words):
    command = ["unshare", "--net", "sh", "-c", WITH_A_ROUTE, "sh", sys.executable, *words]
    variables = {name: value for name, value in os.environ.items() if name != confinement.VARIABLE}
    done = subprocess.run(command, cwd=CHECKOUT, env=variables, capture_output=True, timeout=120, check=False)
    assert done.returncode == 0, done.stdout + done.stderr


def test_missing_download_names_the_preparation(tmp_path, monkeypatch):
    monkeypatch.setattr("tests.cache.CACHE", tmp_path)
    with pytest.raises(NotPrepared, match="scripts/test"):
        cached("image", lambda path: path.mkdir())
    assert not (tmp_path / "image").exists()
