"""Builds the Ansible collection. Unlike with `ansible-galaxy`, two builds of the same sources are identical."""

import gzip
import hashlib
import io
import json
import sys
import tarfile
from pathlib import Path
from typing import Any

import yaml
from tools import version
from tools.version import CHECKOUT

SOURCES = CHECKOUT / "ansible"


def build(directory: Path) -> Path:
    """Write the file for `ansible-galaxy collection install`, and return its path."""
    paths = {str(path.relative_to(SOURCES)): path for path in sorted(SOURCES.glob("[!.]*/**/*")) if path.is_file()}
    files = {name: path.read_bytes() for name, path in paths.items() if "__pycache__" not in name}
    files |= {"README.md": (SOURCES / "README.md").read_bytes(), "LICENSE": (CHECKOUT / "LICENSE").read_bytes()}
    folders = sorted({str(parent) for name in files for parent in Path(name).parents})
    listed = [
        {"name": name, "ftype": "dir", "chksum_type": None, "chksum_sha256": None, "format": 1} for name in folders
    ]
    files["FILES.json"] = _json(
        {"files": [*listed, *(_entry(name, data) for name, data in files.items())], "format": 1}
    )
    about = yaml.safe_load((SOURCES / "galaxy.yml").read_bytes()) | {"version": _version(), "dependencies": {}}
    manifest = {"collection_info": about, "file_manifest_file": _entry("FILES.json", files["FILES.json"]), "format": 1}
    files["MANIFEST.json"] = _json(manifest)
    result = directory / f"{about['namespace']}-{about['name']}-{about['version']}.tar.gz"
    with gzip.GzipFile(result, "wb", mtime=0) as packed, tarfile.open(fileobj=packed, mode="w") as archive:
        for name in (*folders[1:], *files):
            member = tarfile.TarInfo(name)
            member.size, member.mtime = len(files.get(name, b"")), int(version.build_time().timestamp())
            member.type, member.mode = (tarfile.REGTYPE, 0o644) if name in files else (tarfile.DIRTYPE, 0o755)
            archive.addfile(member, io.BytesIO(files.get(name, b"")))
    return result


def _version() -> str:
    """Return a semantic version, which Ansible requires."""
    number = version.release_number(CHECKOUT)
    return number if version.release_time(CHECKOUT) else f"{number}+{version.build_time():{version.TIME_FORMAT}}"


def _entry(name: str, data: bytes) -> dict[str, Any]:
    digest = hashlib.sha256(data).hexdigest()
    return {"name": name, "ftype": "file", "chksum_type": "sha256", "chksum_sha256": digest, "format": 1}


def _json(value: Any) -> bytes:
    return json.dumps(value, indent=1).encode()


if __name__ == "__main__":
    sys.stdout.write(f"{build(Path(sys.argv[1]))}\n")
