"""What `test_dashboard.py` shares with other tests."""

import subprocess
from pathlib import Path

from tests.cache import cached, digest

TYPES = ("@grafana/schema@13.2.3", "typescript@7.1.2")


def grafana_types() -> Path:
    def download(directory: Path) -> None:
        directory.mkdir()
        options = ("--silent", "--no-audit", "--no-fund", "--ignore-scripts", "--prefix", directory)
        subprocess.run(["npm", "install", *options, *TYPES], timeout=600, check=True)

    return cached(f"npm-{digest(*TYPES)}", download)
