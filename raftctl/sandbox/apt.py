"""Fetch packages and all their dependencies with apt, without changing the system.

apt gets its own sources, lists and cache, but uses this machine's mirror, proxy and keyring. It ignores what is already
installed, so it fetches even the C library. `dpkg -x` unpacks the packages into a folder. No step needs root."""

from __future__ import annotations

import os
import platform
import re
import shutil
import subprocess
from collections.abc import Callable, Sequence
from pathlib import Path

import msgspec

from raftctl.errors import HostError
from raftctl.waiting import Deadline

Progress = Callable[[str, float | None], None]
"""Called with the current step and the fraction done (None: unknown)."""


def ignore_progress(what: str, done: float | None) -> None:
    """A Progress that shows nothing."""


_DEFAULT_MIRROR = "http://deb.debian.org/debian/"
_DEBIAN_KEYRING = Path("/usr/share/keyrings/debian-archive-keyring.gpg")
_UPDATE_SECONDS = 300.0
_RESOLVE_SECONDS = 60.0
_DOWNLOAD_SECONDS = 1800.0
_UNPACK_SECONDS = 120.0


class AptSource(msgspec.Struct, frozen=True):
    """A package source.

    `lines` are for sources.list. Without lines, apt uses the machine's own sources."""

    name: str
    lines: tuple[str, ...] = ()


class Package(msgspec.Struct, frozen=True):
    name: str
    file: str
    size: int


def sources() -> list[AptSource]:
    """Return the places to look for a MySQL server, best first.

    Ubuntu ships MySQL, so its own sources are enough. Debian's releases ship only MariaDB, so raftctl uses Debian
    unstable: first from the machine's own mirror, then from deb.debian.org. Raises HostError without apt."""
    if shutil.which("apt-get") is None or shutil.which("dpkg") is None:
        raise HostError(
            "no suitable MySQL server is on PATH, and there is no apt here to fetch one",
            hint="install MySQL 8.0.26 or later (mysqld and mysql) and run this again",
        )
    try:
        release = platform.freedesktop_os_release()
    except OSError:
        release = {}
    if release.get("ID") == "ubuntu" or "ubuntu" in release.get("ID_LIKE", "").split():
        return [AptSource("this machine's apt sources")]
    mirrors = dict.fromkeys([*_debian_mirrors(release.get("VERSION_CODENAME", "")), (_DEFAULT_MIRROR, "")])
    return [AptSource(f"Debian unstable at {uri}", (_unstable_line(uri, key),)) for uri, key in mirrors]


def _debian_mirrors(codename: str) -> list[tuple[str, str]]:
    """Return (URI, Signed-By) of the main archive in the machine's apt sources."""
    fields = "$(REPO_URI)|$(RELEASE)|$(COMPONENT)|$(ORIGIN)|$(SIGNED_BY)"
    listing = _run(["apt-get", "indextargets", "--format", fields, "Created-By: Packages"], _RESOLVE_SECONDS)
    mirrors = []
    for line in listing.stdout.splitlines():
        uri, release, component, origin, signed_by = line.split("|", 4)
        # apt prints "$(ORIGIN)" unexpanded until it has fetched the machine's package lists once
        if component == "main" and release == codename and origin in ("Debian", "$(ORIGIN)"):
            mirrors.append((uri, signed_by if signed_by.startswith("/") else ""))
    return mirrors


def _unstable_line(uri: str, signed_by: str) -> str:
    keyring = signed_by or (str(_DEBIAN_KEYRING) if _DEBIAN_KEYRING.exists() else "")
    return f"deb {f'[signed-by={keyring}] ' if keyring else ''}{uri} unstable main"


class PrivateApt:
    """A separate apt that keeps its configuration, lists and cache in `directory`."""

    def __init__(self, directory: Path, source: AptSource) -> None:
        self._directory = directory
        self._source = source
        self._archives = directory / "archives"
        for path in (directory / "lists" / "partial", self._archives, directory / "cache"):
            path.mkdir(parents=True, exist_ok=True)
        (directory / "status").touch()
        (directory / "sources.list").write_text("".join(f"{line}\n" for line in source.lines))
        (directory / "apt.conf").write_text(self._configuration())
        self._environment = os.environ | {"APT_CONFIG": str(directory / "apt.conf"), "LC_ALL": "C"}

    def _configuration(self) -> str:
        here = self._directory
        settings = {
            "Dir::State": here,
            "Dir::State::lists": here / "lists",
            "Dir::State::status": here / "status",
            "Dir::Cache": here / "cache",
            "Dir::Etc::main": "/dev/null",
            "Dir::Etc::parts": "/dev/null",  # the hooks in apt.conf.d need root and the system's own cache
            "Dir::Etc::preferences": "/dev/null",
            "Dir::Etc::preferencesparts": "/dev/null",
            # otherwise apt switches to the user _apt, who cannot write here, and prints a warning
            "APT::Sandbox::User": "root",
            "APT::Install-Recommends": "false",
            "Acquire::Languages": "none",
            "Acquire::Retries": "3",
        }
        if self._source.lines:
            settings |= {
                "Dir::Etc::sourcelist": here / "sources.list",
                "Dir::Etc::sourceparts": "/dev/null",
                # unstable's Release file expires within days, but an old mirror is good enough here
                "Acquire::Check-Valid-Until": "false",
            }
        return "".join(f'{key} "{value}";\n' for key, value in settings.items()) + _machine_network_settings()

    def update(self) -> None:
        """Fetch the package lists. Raises HostError only if none could be fetched."""
        result = _run(["apt-get", "update"], _UPDATE_SECONDS, self._environment)
        if not any((self._directory / "lists").glob("*Packages*")):
            what = f"apt cannot read the package lists of {self._source.name}"
            raise HostError(what, causes=[_first_error(result.stderr)], hint=_NETWORK_HINT)

    def resolve(self, packages: Sequence[str]) -> list[Package]:
        """Return `packages` and all their dependencies, even if this machine has them already.

        Returns an empty list if a package is unknown."""
        command = ["apt-get", "install", "--print-uris", "-y", *packages]
        result = _run(command, _RESOLVE_SECONDS, self._environment)
        pattern = re.compile(r"^'[^']+' ([^_ ]+)_(\S+) (\d+) ", re.MULTILINE)
        return [Package(name, f"{name}_{rest}", int(size)) for name, rest, size in pattern.findall(result.stdout)]

    def download(self, packages: Sequence[Package], progress: Callable[[float], None]) -> None:
        """Download and verify `packages`. `progress` receives the fraction done."""
        total = sum(package.size for package in packages) or 1
        command = ["apt-get", "download", "-q", *(package.name for package in packages)]
        log = self._directory / "download.log"
        with (
            log.open("w") as output,
            subprocess.Popen(
                command, cwd=self._archives, env=self._environment, stdout=output, stderr=subprocess.STDOUT
            ) as process,
        ):
            for _ in Deadline(_DOWNLOAD_SECONDS).tries():
                if process.poll() is not None:
                    break
                progress(min(1.0, sum(f.stat().st_size for f in self._archives.iterdir()) / total))
            else:
                process.kill()
                raise HostError(f"downloading from {self._source.name} took more than {_DOWNLOAD_SECONDS:.0f} s")
        if process.returncode != 0:
            raise HostError(
                f"cannot download from {self._source.name}",
                causes=[_first_error(log.read_text())],
                hint=_NETWORK_HINT,
            )

    def unpack(self, root: Path, progress: Callable[[float], None]) -> None:
        """Unpack all downloaded packages below `root`. Package scripts do not run."""
        files = sorted(self._archives.glob("*.deb"))
        for done, file in enumerate(files):
            progress(done / len(files))
            result = _run(["dpkg", "-x", str(file), str(root)], _UNPACK_SECONDS)
            if result.returncode != 0:
                raise HostError(f"cannot unpack {file.name}", causes=[_first_error(result.stderr)])


_NETWORK_HINT = "check the network and the proxy settings of apt, or install MySQL 8.0.26 or later by hand"


def _machine_network_settings() -> str:
    """Return the network settings, such as proxies, from this machine's apt configuration."""
    dump = _run(["apt-config", "dump", "--no-empty"], _RESOLVE_SECONDS).stdout
    wanted = ("Acquire::http", "Acquire::https", "Acquire::ForceIPv", "Acquire::Check-Date")
    return "".join(f"{line}\n" for line in dump.splitlines() if line.startswith(wanted))


def _run(
    command: list[str], timeout: float, environment: dict[str, str] | None = None
) -> subprocess.CompletedProcess[str]:
    try:
        return subprocess.run(
            command,
            capture_output=True,
            text=True,
            timeout=timeout,
            check=False,
            env=environment,
            stdin=subprocess.DEVNULL,
        )
    except subprocess.TimeoutExpired:
        raise HostError(f"`{' '.join(command[:2])}` took more than {timeout:.0f} s", hint=_NETWORK_HINT) from None


def _first_error(output: str) -> str:
    """Return the most useful line of apt's output: the first error, or else the final line."""
    lines = [line.strip() for line in output.splitlines() if line.strip()]
    for marks in (("E:", "Err:", "dpkg"), ("W: Failed",)):
        for line in lines:
            if line.startswith(marks):
                return re.sub(r"^[EW]: ", "", line)
    return lines[-1] if lines else "no output"
