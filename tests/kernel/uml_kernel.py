"""Builds a User-Mode Linux kernel with the openvswitch module from Debian's kernel source, and caches it.

    python -m tests.kernel.uml_kernel

Debian's own user-mode-linux packages lack conntrack zones. The source comes from Debian unstable, because the fast
seccomp mode needs Linux 6.16. The build takes half an hour of CPU time, at the lowest priority.
"""

import shutil
import subprocess
import sys
from pathlib import Path

from tests.cache import cached, digest

PACKAGES = ("gcc", "libc6-dev", "make", "flex", "bison", "bc", "xz-utils", "kmod")
_CONFIG = Path(__file__).with_name("uml.config")
_BUILD_S = 3 * 3600
# apt gets its own lists, so that this host never installs anything from unstable.
_BUILD = r"""
set -eu
config=$1 into=$2
echo 19 > /proc/self/autogroup || true
mkdir -p lists/partial cache/archives/partial empty
mirror=$(apt-get indextargets --format '$(REPO_URI)' 'Origin: Debian' 'Label: Debian' | head -n 1)
echo "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] ${mirror:?run apt-get update} sid main" > sources
set -- -o "Dir::Etc::sourcelist=$PWD/sources" -o "Dir::Etc::sourceparts=$PWD/empty" \
    -o "Dir::State::lists=$PWD/lists" -o "Dir::Cache=$PWD/cache"
apt-get "$@" update
package=$(apt-cache "$@" depends linux-source | sed -n 's/.*Depends: \(linux-source-[0-9.]*\)$/\1/p')
apt-get "$@" download "$package"
dpkg-deb --fsys-tarfile "$package"_*.deb | tar -xO "./usr/src/$package.tar.xz" | tar -xJ
cd "$package"
make -s ARCH=um KCONFIG_ALLCONFIG="$config" allnoconfig
grep '^CONFIG_' "$config" | grep -vxFf .config | sed 's/^/not in this kernel: /'
make -s ARCH=um -j"$(nproc)" linux modules
make -s ARCH=um INSTALL_MOD_PATH="$into" INSTALL_MOD_STRIP=1 modules_install
cp linux "$into/linux"
"""


def kernel() -> Path:
    """Return a directory with the program `linux` and with `lib/modules`, and build it if necessary."""
    return cached(f"uml-{digest(_CONFIG.read_text())}", _build)


def _build(made: Path) -> None:
    work, log = made.with_suffix(".work"), made.with_suffix(".log")
    print(f"building the guest kernel, once; this takes 15 minutes on two cores: {log}", file=sys.stderr, flush=True)  # noqa: T201
    shutil.rmtree(work, ignore_errors=True)
    (work / "kernel").mkdir(parents=True)
    with log.open("wb") as output:
        command = ("nice", "-n", "19", "sh", "-c", _BUILD, "sh", _CONFIG, work / "kernel")
        streams = {"stdin": subprocess.DEVNULL, "stdout": output, "stderr": output}
        done = subprocess.run(command, cwd=work, timeout=_BUILD_S, check=False, start_new_session=True, **streams)
    assert done.returncode == 0, f"the kernel build failed:\n{log.read_text(errors='replace')[-3000:]}"
    (work / "kernel").rename(made)
    shutil.rmtree(work)


if __name__ == "__main__":
    print(kernel())  # noqa: T201
