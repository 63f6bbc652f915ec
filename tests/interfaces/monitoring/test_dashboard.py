"""Checks the Grafana dashboard against the TypeScript types that Grafana publishes."""

import json
import shutil
import subprocess
from pathlib import Path

import pytest
from tests.interfaces.monitoring.dashboard_support import grafana_types

from ovenbird.cli.manual import examples

HOW = ("--noEmit", "--strict", "--skipLibCheck", "--moduleResolution", "bundler", "--module", "esnext")


@pytest.mark.skipif(shutil.which("npm") is None, reason="npm is needed to fetch Grafana's types, and is not installed")
@pytest.mark.long
def test_dashboard_matches_grafanas_schema(tmp_path: Path) -> None:
    def run(*words: str) -> subprocess.CompletedProcess[str]:
        return subprocess.run(words, cwd=tmp_path, capture_output=True, text=True, timeout=120, check=False)

    shutil.copytree(grafana_types(), tmp_path, symlinks=True, dirs_exist_ok=True)
    text = (examples()["alerts"].with_name("grafana.json")).read_text()
    wrong = json.loads(text)
    wrong["panels"][0]["gridPos"]["width"] = 3
    (tmp_path / "dashboard.ts").write_text(Path(__file__).with_name("dashboard.ts").read_text())
    for name, content in {"ours": text, "wrong": json.dumps(wrong)}.items():
        head = "import type { OurDashboard } from './dashboard';\nexport const dashboard: OurDashboard = "
        (tmp_path / f"{name}.ts").write_text(head + content)
    assert run("npx", "tsc", *HOW, "ours.ts").stdout == ""
    assert '"width"' in run("npx", "tsc", *HOW, "wrong.ts").stdout
