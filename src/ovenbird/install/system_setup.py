"""System setup for an installation from a wheel: Debian packages, systemd units, and drop-ins for Debian's units.

The Debian package does all of this itself, so this module does nothing where it is installed. Otherwise it writes the
same files under another prefix, and runs the same maintainer scripts in dpkg's order.
"""

import os
import platform
import pwd
import re
import shutil
import subprocess
import sys
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path

from ovenbird.install import programs
from ovenbird.install.programs import is_installed
from ovenbird.model.errors import Problem, Refused, Unavailable, preflight_error
from ovenbird.model.layout import Layout
from ovenbird.model.problems import first_few
from ovenbird.process.atomic_file import EXECUTABLE, PUBLIC, write_atomically
from ovenbird.process.daemons.unit import unit_of

DEBIAN_RELEASES = ("12", "13")


def os_release() -> Mapping[str, str]:
    """Return os-release(5); empty if the system has none."""
    try:
        return platform.freedesktop_os_release()
    except OSError:
        return {}


def is_tested(release: Mapping[str, str]) -> bool:
    """Whether Ovenbird is tested on this release."""
    return release.get("ID") == "debian" and release.get("VERSION_ID") in DEBIAN_RELEASES


def installs_packages() -> bool:
    """Whether `init` and `join` install missing packages. Without apt, their names are unknown."""
    return is_installed("apt-get") and is_installed("dpkg-query")


PACKAGED = Path(__file__).parents[1] / "packaging"
CHECKOUT = Path(__file__).parents[3] / "packaging"
"""Location of the packaging files in a source checkout; the wheel contains a copy."""
PACKAGE_HOME = Path("/usr/lib/ovenbird")
WHEEL_HOME = Path("/usr/local/lib/ovenbird")
"""Holds the programs that the units run, as `PACKAGE_HOME` does for the Debian package."""
UNITS = Path("/etc/systemd/system")
NEEDRESTART = Path("/etc/needrestart/conf.d/ovenbird.conf")
LOGROTATE = Path("/etc/logrotate.d/ovenbird")
OCF_AGENT = Path("/usr/lib/ocf/resource.d/ovenbird/databases")
AGENT = "ovenbird.service"
START_SWITCH = "ovenbird-switch.conf"
_LEFT_ALONE, _WAIT_FOR_PEER = "ovenbird.conf", "ovenbird-peer.conf"
_WAIT_FOR_DRIVER = "ovenbird-driver.conf"
_GENERATORS, _NETAVARK = "system-generators", "netavark"
_SYSTEMD = Path("/run/systemd/system")
_STEP_S = 120
_SCRIPT_S = 400
_APT_S = 1800
_EVIDENCE_LINES = 5


@dataclass(frozen=True, slots=True)
class MissingSetup:
    """The setup that the system still needs. It is false if nothing is needed."""

    packages: tuple[str, ...] = ()
    files: Mapping[Path, str] = field(default_factory=dict)
    """The files that are missing or differ, with their intended content."""
    units: tuple[str, ...] = ()
    """The units that are not enabled."""

    def __bool__(self) -> bool:
        """Whether there is something to do."""
        return bool(self.packages or self.files or self.units)

    def steps(self) -> list[str]:
        """Return the steps that `apply_setup` will take, as text."""
        drop_ins = list(filter(_is_drop_in, self.files))
        left_alone = sorted(path.parent.name.partition(".")[0] for path in drop_ins if path.name == _LEFT_ALONE)
        steps = {
            "install Debian packages:": self.packages,
            "keep these distribution units from starting while Ovenbird runs their daemons:": left_alone,
            f"write to {UNITS}:": [path.name for path in self.files if path.parent == UNITS],
            "write": [
                str(path) for path in self.files if not (path.is_relative_to(UNITS) or path.is_relative_to(WHEEL_HOME))
            ],
            f"write to {WHEEL_HOME}/bin:": [path.name for path in self.files if path.is_relative_to(WHEEL_HOME)],
            "start Open vSwitch with": [path.parent.stem for path in drop_ins if path.name == START_SWITCH],
            "at boot, wait for BFD before": [path.parent.stem for path in drop_ins if path.name == _WAIT_FOR_PEER],
            "if it has Ovenbird's networks, wait for the agent before": [
                path.parent.stem for path in drop_ins if path.name == _WAIT_FOR_DRIVER
            ],
            "enable at boot:": self.units,
        }
        return [f"{what} {', '.join(names)}" for what, names in steps.items() if names]


def missing_setup() -> MissingSetup:
    """Return the setup that this host needs. Raises UserError if it cannot be done."""
    if not _SYSTEMD.exists() or _is_externally_managed():
        return MissingSetup()
    wanted = files(sys.executable)
    setup = MissingSetup(
        packages=tuple(missing(dependencies())) if installs_packages() else (),
        files={path: text for path, text in wanted.items() if _text(path) != text},
        units=tuple(unit for unit in started_at_boot(wanted) if not any(UNITS.glob(f"*.wants/{unit}"))),
    )
    if setup and (problems := [*programs.problems_with([programs.SYSTEMD]), *location_problems(Path(sys.prefix))]):
        raise preflight_error(problems)
    return setup


def apply_setup(setup: MissingSetup) -> None:
    """Perform the setup. It is safe to repeat after an interruption."""
    _must_be_root()
    _script("preinst", "install")  # before apt, so that newly installed daemons do not start
    _write(setup.files)
    _run("systemctl", "daemon-reload")
    if setup.packages:
        install(setup.packages)
    if setup.units:
        _run("systemctl", "enable", "--quiet", "--now", *setup.units)


def remove_setup(*, purge: bool, force: bool = False) -> None:
    """Do the equivalent of `apt remove` or `apt purge`. The daemons keep running, and traffic continues."""
    if _is_externally_managed():
        raise Refused(
            f"this host uses the Debian package or a custom {AGENT}; nothing was changed",
            code="not_ours",
            hint="remove the package with `apt remove ovenbird` first, then remove what `ovenbird init` installed",
        )
    _must_be_root()
    if purge and not force:
        _require_no_workloads()
        _require_no_dependent_hosts()
    if (UNITS / AGENT).exists():
        _script("prerm", "remove", force=force)
    for path in files(sys.executable):
        if path.parent == UNITS and path.exists():
            _run("systemctl", "disable", "--quiet", path.name)
        path.unlink(missing_ok=True)
        if _is_drop_in(path):
            with suppress(OSError):  # the directory may contain other drop-ins
                path.parent.rmdir()
    _script("postrm", "remove")
    if purge:
        _script("postrm", "purge", force=force)
    shutil.rmtree(WHEEL_HOME, ignore_errors=True)


def _listed(option: str) -> list[str]:
    words = [sys.executable, "-I", str(_source() / "leave-cluster"), option]
    return subprocess.run(words, capture_output=True, errors="replace", timeout=_STEP_S, check=False).stdout.split()


def _require_no_dependent_hosts() -> None:
    if hosts := _listed("--list-dependents"):
        raise Refused(
            f"this is the only central host, and {first_few(hosts)} still need it; nothing was changed",
            code="last_central",
            hint="purge those hosts first, or pass --force to cut them off",
        )


def _require_no_workloads() -> None:
    if ports := _listed("--list-workloads"):
        raise Refused(
            f"this host has workloads: {first_few(ports)}; nothing was changed",
            code="has_workloads",
            hint="stop or move them first, or pass --force to purge the host anyway",
        )


def files(python: str, home: Path = WHEEL_HOME, units: Path = UNITS) -> dict[Path, str]:
    """Return all files of the system setup with their content. The Debian package is built from these too."""
    source = _source()
    found = {home / "bin" / path.name: path for path in sorted(source.iterdir()) if path.is_file() and not path.suffix}
    found |= {units / path.name: path for path in sorted([*source.glob("*.service"), *source.glob("*.slice")])}
    found[units / "incus.service.d" / _WAIT_FOR_PEER] = source / "incus.conf"
    found[units / "docker.service.d" / _WAIT_FOR_DRIVER] = source / "docker.conf"
    texts = {path: _relocated(origin.read_text(), python, home) for path, origin in found.items()}
    template = (source / "daemon.unit").read_text()
    for line in (source / "daemon.units").read_text().splitlines():
        daemon, description = line.split(maxsplit=1)
        texts[units / unit_of(daemon)] = template.replace("@NAME@", daemon).replace("@DESCRIPTION@", description)
    left_alone = (source / "left-alone.conf").read_text()
    for line in (source / "left-alone.units").read_text().splitlines():
        unit, marker = line.split()
        texts[units / f"{unit}.service.d" / _LEFT_ALONE] = left_alone.replace("@FILE@", marker)
    for unit in ("multi-user.target", "ovs-vswitchd.service"):
        texts[units / f"{unit}.d" / START_SWITCH] = (source / "start-switch.conf").read_text()
    texts[units.with_name(_GENERATORS) / "ovenbird"] = texts[home / "bin" / "conflicting-units"]
    texts[OCF_AGENT] = texts.pop(home / "bin" / "ocf-databases")
    libraries = home.parent  # /usr/lib or /usr/local/lib
    texts[libraries / _NETAVARK / "ovenbird"] = texts.pop(home / "bin" / "netavark-plugin")
    plugins = libraries / "docker/plugins" if home == PACKAGE_HOME else Path("/etc/docker/plugins")
    texts[plugins / "ovenbird.spec"] = f"unix://{Layout().containers_socket}\n"
    texts[NEEDRESTART] = (source / "needrestart.conf").read_text()
    texts[LOGROTATE] = (source / "logrotate.conf").read_text()
    return texts


def is_program(path: Path) -> bool:
    """Return whether one of these files is executable."""
    return path.parent.name in ("bin", _GENERATORS, _NETAVARK) or path == OCF_AGENT


def started_at_boot(texts: Mapping[Path, str]) -> list[str]:
    """Return the units among these files that are enabled at boot."""
    return [path.name for path, text in texts.items() if path.parent == UNITS and "[Install]" in text]


def dependencies() -> list[str]:
    """Return the dependencies of the Debian package, except Python."""
    found = re.search(r"^Depends: @PYTHON@, (.*)$", (_source() / "debian" / "control").read_text(), re.M)
    assert found is not None
    return [one.split()[0] for one in found[1].split(",")]


def location_problems(installation: Path) -> Iterator[Problem]:
    """Yield the reasons why the agent cannot run as a service from this directory."""
    owner = installation.stat().st_uid
    if owner != 0:
        message = f"{installation} is owned by {_user(owner)}, who could change code that runs as root"
        yield Problem(message=message, hint="install it as root, with `sudo pipx install` or `sudo python3 -m venv`")
    if installation.is_relative_to("/tmp") or ".cache" in installation.parts:
        yield Problem(
            message=f"{installation} is a temporary location", hint="use `pipx install` instead of `pipx run`"
        )
    if re.search(r"\s", str(installation)):
        yield Problem(
            message=f"systemd units cannot run programs in {str(installation)!r}",
            hint="install it in a path without spaces",
        )


def _must_be_root() -> None:
    if os.geteuid() != 0:
        raise preflight_error([Problem(message="this command requires root", hint="run it with sudo")])


def _user(uid: int) -> str:
    try:
        return pwd.getpwuid(uid).pw_name
    except KeyError:
        return f"user {uid}"


def _is_drop_in(path: Path) -> bool:
    return path.parent.parent == UNITS


def _source() -> Path:
    return PACKAGED if PACKAGED.is_dir() else CHECKOUT


def _relocated(text: str, python: str, home: Path = WHEEL_HOME) -> str:
    return text.replace(f"{PACKAGE_HOME}/bin/python3", python).replace(str(PACKAGE_HOME), str(home))


def _is_externally_managed() -> bool:
    """Whether the agent is already a service, through the Debian package or a custom unit."""
    unit = _text(UNITS / AGENT)
    return (PACKAGE_HOME / "bin" / "ovenbird").exists() or bool(unit and str(WHEEL_HOME) not in unit)


def _text(path: Path) -> str:
    try:
        return path.read_text()
    except FileNotFoundError:
        return ""


def missing(packages: Sequence[str]) -> Iterator[str]:
    """Yield the packages that are not installed. On systems other than Debian, it is enough to have their programs."""
    by_programs = (
        set() if is_tested(os_release()) and installs_packages() else {program.package for program in programs.ALL}
    )
    yield from dict.fromkeys(program.package for program in programs.absent(by_programs.intersection(packages)))
    others = [package for package in packages if package not in by_programs]
    if others and programs.is_installed("dpkg-query") and programs.is_installed("apt-get"):
        words = ["dpkg-query", "--show", "--showformat", "${db:Status-Status} ${Package}\n", *others]
        shown = subprocess.run(
            words, capture_output=True, errors="replace", check=False, timeout=_STEP_S
        ).stdout.splitlines()
        yield from (package for package in others if f"installed {package}" not in shown)


def _write(texts: Mapping[Path, str]) -> None:
    for path, text in texts.items():
        write_atomically(path, text, mode=EXECUTABLE if is_program(path) else PUBLIC)


def install(packages: tuple[str, ...]) -> None:
    """Install distribution packages, keeping existing configuration files."""
    if not programs.is_installed("apt-get"):
        raise preflight_error([programs.not_installed(programs.absent(packages))])
    options = ("--option", "DPkg::Lock::Timeout=300", "--option", "DPkg::Options::=--force-confold")
    words = ("apt-get", "install", "--yes", "--no-install-recommends", *options, *packages)
    if _apt(*words).returncode == 0:
        return
    _apt("dpkg", "--configure", "-a")  # an earlier run may have been interrupted, and apt's lists may be stale
    _apt("apt-get", "update")
    done = _apt(*words)
    if done.returncode != 0:
        raise Unavailable(
            "apt cannot install the packages that Ovenbird needs",
            evidence="\n".join(done.stdout.splitlines()[-_EVIDENCE_LINES:]),
            hint=f"make `apt-get install {' '.join(packages)}` succeed, then run the command again",
        )


def _apt(*words: str) -> subprocess.CompletedProcess[str]:
    quiet = {**os.environ, "DEBIAN_FRONTEND": "noninteractive", "LC_ALL": "C.UTF-8"}
    return subprocess.run(
        words, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, errors="replace",
        env=quiet, timeout=_APT_S, check=False,
    )  # fmt: skip


def _script(name: str, *words: str, force: bool = False) -> None:
    """Run one of the Debian package's maintainer scripts."""
    text = _relocated((_source() / "debian" / name).read_text(), sys.executable)
    # Debian's systemctl wrappers may be missing, and they track only the units of packages.
    text = text.replace("deb-systemd-invoke", "systemctl").replace("deb-systemd-helper", "true")
    text = f"export OVENBIRD_FORCE=1\n{text}" if force else text
    done = subprocess.run(
        ["sh", "-c", text, name, *words], stdin=subprocess.DEVNULL, stdout=sys.stderr, check=False, timeout=_SCRIPT_S
    )
    if done.returncode != 0:
        raise Unavailable(
            f"`{name} {' '.join(words)}` failed", hint="fix the error shown above, then run the command again"
        )


def _run(*words: str) -> None:
    done = subprocess.run(
        words, stdin=subprocess.DEVNULL, capture_output=True, errors="replace", timeout=_STEP_S, check=False
    )
    if done.returncode != 0:
        hint = "fix the error, then run the command again"
        raise Unavailable(f"`{' '.join(words)}` failed", evidence=done.stderr.strip(), hint=hint)
