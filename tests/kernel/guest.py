"""Runs a command in this checkout on an emulated machine with Debian's kernel, which has the openvswitch module.

    python -m tests.kernel.guest COMMAND...

The guest's clock counts instructions, so load on this host neither triggers timeouts nor adds noise to measurements.
The guest has no network and one CPU, which executes `SPEED_GHZ` instructions per nanosecond.

QEMU's own clocks advance by one nanosecond per instruction, which is too slow a CPU for a whole lab. The guest
therefore uses the microvm machine type, whose only clock is the TSC, and its kernel is given a higher TSC frequency.
The kernel derives all other times from the TSC, so they all shrink by the same factor.

When the CPU is idle, the clock jumps to the next timer (sleep=off). That would also happen while a process waits for
the disk, so files are read into the page cache before the command starts.
"""

import hashlib
import re
import shlex
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

from tests.cache import CACHE, CHECKOUT
from tests.hosts.checkout import NOT_COPIED, PYTHON_HOME, copy_interpreter, wheels
from tests.hosts.images import root_of
from tools import interpreter

RELEASE = "bookworm"
PACKAGES = "linux-image-amd64 initramfs-tools kmod"
MODULES = "virtio_pci virtio_blk crc32c_generic ext4"
SPEED_GHZ = 4
_STEP_S = 3600
_READ_BEFORE = f"/usr/bin /usr/sbin /usr/lib/x86_64-linux-gnu {PYTHON_HOME} /usr/share/o* /srv/venv /srv/ovenbird"
_JOB = """
echo 100 > /proc/sys/vm/dirty_expire_centisecs
echo 100 > /proc/sys/vm/dirty_writeback_centisecs
modprobe tun
blockdev --setra 16384 /dev/vda /dev/vdb
date +"%T reading files"
find {read} -xdev -type f -print0 | xargs -0 cat > /dev/null
date +"%T begins"
exec {command}
"""
_INIT = Path(__file__).with_name("init")
_INSIDE = f"""
set -eu
export DEBIAN_FRONTEND=noninteractive
apt-get --quiet update
apt-get --quiet --yes --no-install-recommends install {PACKAGES}
echo {MODULES} | tr ' ' '\\n' > /etc/initramfs-tools/modules
sed -i 's/^MODULES=.*/MODULES=list/' /etc/initramfs-tools/initramfs.conf
update-initramfs -u -k all
cd /srv/ovenbird
PATH={PYTHON_HOME}/bin:$PATH scripts/setup
mv .venv /srv/venv
grep -lrI /srv/ovenbird/.venv /srv/venv/bin | xargs sed -i 's|/srv/ovenbird/.venv|/srv/venv|'
"""


def main() -> int:
    """Run the command given on the command line, and return its exit status."""
    system = _system()
    with tempfile.TemporaryDirectory(prefix="ovenbird-kernel-") as work:
        checkout = Path(work, "checkout")
        _copy_checkout(checkout)
        _stamp(checkout)
        (checkout / ".job").write_text(_JOB.format(read=_READ_BEFORE, command=shlex.join(sys.argv[1:])))
        disk = _image(Path(work, "checkout.img"), checkout, "4G")
        try:
            return _run(system, disk, Path(work, "console.log"))
        finally:
            _copy_reports(disk)


def _system() -> Path:
    """Return a directory with the kernel, its initrd and the system disk, and create it if necessary."""
    parts = [_INSIDE, _INIT.read_text(), root_of(RELEASE).name, interpreter.directory().name]
    parts += [(CHECKOUT / name).read_text() for name in ("requirements.txt", "pyproject.toml")]
    made = CACHE / f"kernel-{hashlib.sha256(''.join(parts).encode()).hexdigest()[:12]}"
    if made.exists():
        return made
    print("creating the emulated machine's disk; this takes a few minutes, once", file=sys.stderr, flush=True)  # noqa: T201
    half = CACHE / f"{made.name}.half"
    shutil.rmtree(half, ignore_errors=True)
    root = half / "root"
    half.mkdir(parents=True)
    _step("cp", "--archive", str(root_of(RELEASE)), str(root))
    _copy_checkout(root / "srv/ovenbird")
    shutil.copytree(wheels(), root / "srv/wheels")
    copy_interpreter(root / PYTHON_HOME.lstrip("/"))
    (root / "etc/pip.conf").write_text("[global]\nno-index = true\nfind-links = /srv/wheels\n")
    shutil.copy(_INIT, root / "sbin/kernel-init")
    (root / "sbin/kernel-init").chmod(0o755)
    certificates = "/etc/ssl/certs/ca-certificates.crt"
    inside = ("systemd-nspawn", "--quiet", "--register=no", "--keep-unit", "--pipe", f"--directory={root}")
    _step(*inside, "--resolv-conf=copy-host", f"--bind-ro={certificates}", "sh", "-c", _INSIDE)
    for name, file in (("kernel", "vmlinuz"), ("initrd", "initrd.img")):
        shutil.copy(next((root / "boot").glob(f"{file}-*")), half / name)
    _image(half / "disk.img", root, "6G")
    shutil.rmtree(root)
    half.rename(made)
    return made


def _copy_checkout(place: Path) -> None:
    shutil.copytree(CHECKOUT, place, ignore=shutil.ignore_patterns(*NOT_COPIED), dirs_exist_ok=True)


def _stamp(checkout: Path) -> None:
    """Add the commit to the copy's version, for the benchmarks, and compile it here: the guest would take minutes."""
    commit = subprocess.run(
        ("git", "describe", "--always", "--dirty=.changed", "--exclude=*"),
        cwd=CHECKOUT,
        capture_output=True,
        text=True,
        check=False,
        timeout=60,
    ).stdout.strip()
    module = checkout / "src/ovenbird/__init__.py"
    text = module.read_text()
    module.write_text(re.sub(r'(__version__ = "[^"]+)', rf"\1+{commit or 'unknown'}", text))
    _step(sys.executable, "-m", "compileall", "-q", str(checkout / "src"), str(checkout / "tests"))


def _image(file: Path, content: Path, size: str) -> Path:
    """Create a sparse disk image with a directory's content."""
    _step("truncate", f"--size={size}", str(file))
    _step("mkfs.ext4", "-q", "-F", "-E", "lazy_itable_init=1", "-O", "^metadata_csum", "-d", str(content), str(file))
    return file


def _copy_reports(disk: Path) -> None:
    """Copy the job's reports into this checkout's reports directory."""
    # A guest that was stopped early leaves changes only in the ext4 journal. e2fsck(8) exits with 1 after a repair.
    _step("sh", "-c", 'e2fsck -y -E journal_only "$1" || [ $? = 1 ]', "sh", str(disk))
    _step("debugfs", "-R", f"rdump /reports {disk.parent}", str(disk))  # the target directory must not exist yet
    if (disk.parent / "reports").is_dir():
        shutil.copytree(disk.parent / "reports", CHECKOUT / "reports", dirs_exist_ok=True)


def _run(system: Path, disk: Path, console: Path) -> int:
    """Boot the guest, forward the job's output, and return its exit status."""
    options = "root=/dev/vda rw console=ttyS1 init=/sbin/kernel-init nokaslr mitigations=off audit=0 nowatchdog"
    options += f" tsc=reliable tsc_early_khz={SPEED_GHZ * 1_000_000} panic=5 loglevel=5"
    emulator = [
        *("nice", "-n", "19", "qemu-system-x86_64", "-M", "microvm,acpi=on,pcie=on,pit=off,pic=off,rtc=on"),
        *("-accel", "tcg,tb-size=1024", "-icount", "shift=0,sleep=off", "-rtc", "clock=vm"),
        *("-cpu", "Nehalem,+arat", "-m", "8G", "-nic", "none", "-display", "none", "-no-reboot"),
        *("-serial", "stdio", "-chardev", f"file,id=kernel,path={console}"),
        *("-device", "isa-serial,chardev=kernel,index=1"),
        *("-kernel", str(system / "kernel"), "-initrd", str(system / "initrd"), "-append", options),
        *("-drive", f"file={system / 'disk.img'},format=raw,if=virtio,snapshot=on"),
        *("-drive", f"file={disk},format=raw,if=virtio,cache=unsafe"),
    ]
    status = None
    with subprocess.Popen(
        emulator, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, text=True, errors="replace"
    ) as on:
        assert on.stdout is not None
        for line in on.stdout:
            print(line, end="", flush=True)  # noqa: T201
            status = re.fullmatch(r"exit status (\d+)\s*", line) or status
    if status is None:
        print(console.read_text(errors="replace")[-3000:], file=sys.stderr)  # noqa: T201
        return 1
    return int(status[1])


def _step(*words: str) -> None:
    done = subprocess.run(
        words, stdin=subprocess.DEVNULL, capture_output=True, text=True, errors="replace", timeout=_STEP_S, check=False
    )
    assert done.returncode == 0, f"{' '.join(words)[:200]} failed: {(done.stdout + done.stderr)[-3000:]}"


if __name__ == "__main__":
    sys.exit(main())
