"""Runs a command in this checkout in a User-Mode Linux guest, which has the kernel datapath and runs in real time.

    python -m tests.kernel.uml COMMAND...

The guest is an ordinary process. It sees this host's files through an overlay in its own memory, writes only to the
checkout's `reports`, and has no network outside itself. System calls and page faults are expensive in it, so labs
should be small, and tests should use the API instead of starting the CLI.
"""

import fcntl
import os
import resource
import shlex
import signal
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from tests.cache import CACHE, CHECKOUT
from tests.kernel.uml_kernel import kernel

from ovenbird.process.daemons.cpu_priority import set_session_niceness

_INIT = Path(__file__).with_name("uml-init")
_CLOCK = Path(__file__).with_name("fast_clock.c")
_POLL_S = 0.2
_NICENESS = -20
"""The guest is one session. Each daemon of a lab on the host is one too, and would otherwise get more time than it."""


def main() -> int:
    """Run the command given on the command line, and return its exit status."""
    built, reports = Path(os.environ.get("OVENBIRD_TEST_KERNEL") or kernel()), CHECKOUT / "reports"
    reports.mkdir(exist_ok=True)
    subprocess.run((sys.executable, "-m", "compileall", "-q", "src", "tests", "bench"), cwd=CHECKOUT, check=True)
    settings = [f"{name}={value}" for name, value in os.environ.items() if name.startswith("OVENBIRD_")]
    path = f"PATH={Path(sys.executable).parent}:/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
    with tempfile.TemporaryDirectory(prefix="guest-", dir=reports) as folder:
        work = Path(folder)
        (work / "job").write_text(
            shlex.join(["exec", "env", path, "OVENBIRD_GUEST=yes", "OVENBIRD_FEW_HOSTS=yes", *settings, *sys.argv[1:]])
        )
        (work / "output").touch()
        subprocess.run(("gcc", "-O2", "-shared", "-fPIC", "-o", work / "fast_clock.so", _CLOCK), check=True)
        options = ["mem=6G", "seccomp=on", f"uml_dir={work}"]
        options += ["root=/dev/root", "rootfstype=hostfs", "ro", "bdev_allow_write_mounted=1", "con=null"]
        options += ["con0=null,fd:1", f"init={_INIT}", f"CHECKOUT={CHECKOUT}", f"WORK={work}", f"KERNEL={built}"]
        _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
        resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))  # hostfs keeps each cached file open
        with _own_core():
            _run([str(built / "linux"), *options], work)
        if not (work / "status").exists():
            sys.stderr.write(f"the guest has stopped:\n{(work / 'console').read_text(errors='replace')[-3000:]}")
            return 1
        return int((work / "status").read_text())


@contextmanager
def _own_core() -> Iterator[None]:
    """Stay on a core that no other guest has. Each system call switches processes, which is slower across cores."""
    for core in sorted(os.sched_getaffinity(0)):
        with (CACHE / f"uml-core-{core}.lock").open("w") as lock:
            try:
                fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                continue
            os.sched_setaffinity(0, {core})
            yield
            return
    yield


def _run(command: list[str], work: Path) -> None:
    """Run the guest, and forward its job's output."""
    with (work / "console").open("wb") as console, (work / "output").open("rb") as output:
        streams = {"stdin": subprocess.DEVNULL, "stdout": console, "stderr": console}
        guest = subprocess.Popen(command, env={"TMPDIR": "/dev/shm"}, start_new_session=True, **streams)
        try:
            set_session_niceness(guest.pid, _NICENESS)
            while guest.returncode is None:
                with suppress(subprocess.TimeoutExpired):
                    guest.wait(_POLL_S)
                sys.stdout.buffer.write(output.read())
                sys.stdout.flush()
        finally:
            with suppress(ProcessLookupError):
                os.killpg(guest.pid, signal.SIGKILL)
            guest.wait()


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(130))
    sys.exit(main())
