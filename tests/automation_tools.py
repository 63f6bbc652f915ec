"""Ansible, its linter and a client generator, in an environment that never constrains Ovenbird's libraries."""

import os
import subprocess
import sys
from pathlib import Path

from tests.cache import CACHE, CHECKOUT, cached, digest
from tools import collection

_REQUIREMENTS = CHECKOUT / "tools/automation-requirements.txt"


def programs() -> Path:
    """Return the directory with the tools' commands."""
    name = f"automation-{digest(_REQUIREMENTS.read_text(), sys.version)}"
    venv = CACHE / f"{name}.venv"  # it cannot be renamed, so the cache's entry only marks it as complete

    def create(marker: Path) -> None:
        subprocess.run([sys.executable, "-m", "venv", "--clear", venv], check=True, timeout=300)
        subprocess.run([venv / "bin/pip", "install", "--quiet", "-r", _REQUIREMENTS], check=True, timeout=900)
        marker.mkdir()

    cached(name, create)
    return venv / "bin"


def run_tool(home: Path, *words: str | Path, timeout_s: float = 300) -> subprocess.CompletedProcess[str]:
    """Run a tool in a directory that is also its home. Its errors are part of its output."""
    path = os.pathsep.join((str(programs()), str(Path(sys.executable).parent), os.environ["PATH"]))
    environment = {"PATH": path, "HOME": str(home), "LC_ALL": "C.UTF-8", "ANSIBLE_PIPELINING": "true"}
    streams = {"stdin": subprocess.DEVNULL, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
    return subprocess.run(words, cwd=home, env=environment, text=True, timeout=timeout_s, check=False, **streams)


def install_collection(home: Path) -> None:
    """Build the collection as for a release, and install it for a user."""
    done = run_tool(home, "ansible-galaxy", "collection", "install", "--offline", collection.build(home))
    assert done.returncode == 0, done.stdout
