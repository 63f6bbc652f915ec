"""Carries a command out in this checkout on an emulated machine with Debian's kernel, which has the openvswitch module.

    python -m tests.kernel.guest COMMAND...

The machine's clock counts instructions: however busy this host is, no time limit in there passes too early, and what is
measured in there is free of this host's noise. It has no network, and one processor, which carries out `SPEED_GHZ`
instructions in each nanosecond.

The emulator's own clocks go on by one nanosecond with each instruction: too slow a processor for a whole lab. So its
machine is of the kind (microvm) that has no other clock than the processor's counter (TSC), and the kernel is told that
this one ticks faster. It measures everything else by it, so all times in there are shorter by the same factor.

A processor that has nothing to do is not waited for (sleep=off): the clock goes on to the next timer at once. It would
do so, too, while a process waits for the disk, so files are read before the command begins.
"""

from __future__ import annotations

import hashlib
import re
import shlex
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

from tests.hosts.checkout import NOT_COPIED, wheels
from tests.hosts.images import CACHE, CHECKOUT, root_of

RELEASE = "bookworm"
PACKAGES = "linux-image-amd64 initramfs-tools kmod"
MODULES = "virtio_pci virtio_blk crc32c_generic ext4"
SPEED_GHZ = 4
_STEP_S = 3600
_READ_BEFORE = "/usr/bin /usr/sbin /usr/lib/x86_64-linux-gnu /usr/lib/python3* /usr/share/o* /srv/venv /srv/ovenbird"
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
scripts/setup
mv .venv /srv/venv
grep -lrI /srv/ovenbird/.venv /srv/venv/bin | xargs sed -i 's|/srv/ovenbird/.venv|/srv/venv|'
"""


def main() -> int:
    """Carry the command of the command line out, and return its exit status."""
    system = _system()
    with tempfile.TemporaryDirectory(prefix="ovenbird-kernel-") as work:
        checkout = Path(work, "checkout")
        _copy_checkout(checkout)
        _stamp(checkout)
        (checkout / ".job").write_text(
            _JOB.format(read=_READ_BEFORE, command=shlex.join(sys.argv[1:])), encoding="utf-8"
        )
        disk = _image(Path(work, "checkout.img"), checkout, "4G")
        try:
            return _run(system, disk, Path(work, "console.log"))
        finally:
            _copy_reports(disk)


def _system() -> Path:
    """Return a directory with the kernel, its initrd and the disk of the system; made if it is not there yet."""
    parts = [_INSIDE, _INIT.read_text(encoding="utf-8"), root_of(RELEASE).name]
    parts += [(CHECKOUT / name).read_text(encoding="utf-8") for name in ("requirements.txt", "pyproject.toml")]
    made = CACHE / f"kernel-{hashlib.sha256(''.join(parts).encode()).hexdigest()[:12]}"
    if made.exists():
        return made
    print("making the emulated machine's disk: some minutes, once", file=sys.stderr, flush=True)  # noqa: T201
    half = CACHE / f"{made.name}.half"
    shutil.rmtree(half, ignore_errors=True)
    root = half / "root"
    half.mkdir(parents=True)
    _step("cp", "--archive", str(root_of(RELEASE)), str(root))
    _copy_checkout(root / "srv/ovenbird")
    shutil.copytree(wheels(RELEASE), root / "srv/wheels")
    (root / "etc/pip.conf").write_text("[global]\nno-index = true\nfind-links = /srv/wheels\n", encoding="utf-8")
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
    """Have the copy's version tell its commit, which figures name, and compile it here: there it would take minutes."""
    commit = subprocess.run(
        ("git", "describe", "--always", "--dirty=.changed", "--exclude=*"),
        cwd=CHECKOUT,
        capture_output=True,
        text=True,
        check=False,
        timeout=60,
    ).stdout.strip()
    module = checkout / "src/ovenbird/__init__.py"
    text = module.read_text(encoding="utf-8")
    module.write_text(re.sub(r'(__version__ = "[^"]+)', rf"\1+{commit or 'unknown'}", text), encoding="utf-8")
    _step(sys.executable, "-m", "compileall", "-q", str(checkout / "src"), str(checkout / "tests"))


def _image(file: Path, content: Path, size: str) -> Path:
    """Make a disk image with a directory's content; it takes only the space that is used."""
    _step("truncate", f"--size={size}", str(file))
    _step("mkfs.ext4", "-q", "-F", "-E", "lazy_itable_init=1", "-O", "^metadata_csum", "-d", str(content), str(file))
    return file


def _copy_reports(disk: Path) -> None:
    """Put the reports that the job wrote beside those of this machine."""
    # A machine that was ended early leaves changes in the journal alone; what e2fsck(8) has put right it tells by 1.
    _step("sh", "-c", 'e2fsck -y -E journal_only "$1" || [ $? = 1 ]', "sh", str(disk))
    _step("debugfs", "-R", f"rdump /reports {disk.parent}", str(disk))  # into no directory that is there already
    if (disk.parent / "reports").is_dir():
        shutil.copytree(disk.parent / "reports", CHECKOUT / "reports", dirs_exist_ok=True)


def _run(system: Path, disk: Path, console: Path) -> int:
    """Boot, pass on what the job says, and return its exit status."""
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
        print(console.read_text(encoding="utf-8", errors="replace")[-3000:], file=sys.stderr)  # noqa: T201
        return 1
    return int(status[1])


def _step(*words: str) -> None:
    done = subprocess.run(
        words, stdin=subprocess.DEVNULL, capture_output=True, text=True, errors="replace", timeout=_STEP_S, check=False
    )
    assert done.returncode == 0, f"{' '.join(words)[:200]} failed: {(done.stdout + done.stderr)[-3000:]}"


if __name__ == "__main__":
    sys.exit(main())
