"""Find a MySQL server for this machine, or fetch one into a cache.

A suitable server on PATH is preferred. The cache (`RAFTCTL_CACHE`, else ~/.cache/raftctl) holds unpacked packages and
an initialised data directory for each server. Copying that directory is much faster than `mysqld --initialize`. Each
cache entry is built under a lock and then renamed into place, so an interrupted run leaves no half-finished entry."""

from __future__ import annotations

import contextlib
import fcntl
import hashlib
import os
import re
import shutil
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path

import msgspec

from raftctl.errors import HostError, MySQLError
from raftctl.hosts.local import cache_directory
from raftctl.hosts.logs import shortened
from raftctl.mysql.connection.version import ServerVersion
from raftctl.sandbox.apt import AptSource, Package, PrivateApt, Progress, ignore_progress, sources

_PLUGINS = ("semisync_source.so", "semisync_replica.so", "mysql_clone.so", "group_replication.so")
# One pair per distribution release: packages to unpack with their dependencies, and packages to unpack without them.
_PACKAGE_SETS = (
    (("mysql-server-core", "mysql-client-core"), ()),
    (("mysql-server-core-8.4", "mysql-client-core-8.4"), ("mysql-server-8.4",)),
    (("mysql-server-core-8.0", "mysql-client-core-8.0"), ("mysql-server-8.0",)),
)
_UNWANTED = re.compile(r"perl|libperl|gcc-|openssl-provider")  # for scripts and old ciphers that raftctl does not use
_INSTALL_HINT = "install MySQL 8.0.26 or later by hand, and run this again"
_INITIALIZE_SECONDS = 180.0
_PROBE_SECONDS = 30.0
_LOG_LINES_MAX = 8


class MySQLDistribution(msgspec.Struct, frozen=True):
    """How to run one MySQL server and its client."""

    version: tuple[int, int, int]
    origin: str  # where it comes from, for messages
    mysqld: tuple[str, ...]  # the command; a downloaded mysqld starts through its own dynamic loader
    options: tuple[str, ...]  # options that tell mysqld where its own files are
    client_argv: tuple[str, ...]  # the `mysql` program; append options
    template: str = ""  # an initialised data directory, "" if there is none yet

    @property
    def advice(self) -> str:
        """What to do if this server refuses an option file."""
        version = ".".join(map(str, self.version))
        return f"correct the options for MySQL {version}, or put the mysqld and mysql of your version first on PATH"

    def mysqld_argv(self, *, defaults_file: Path | None = None) -> tuple[str, ...]:
        """Return the command that runs the server in the foreground.

        More options may be appended."""
        defaults = f"--defaults-file={defaults_file}" if defaults_file else "--no-defaults"
        as_root = ("--user=root",) if os.geteuid() == 0 else ()  # mysqld refuses to run as root without this
        return (*self.mysqld, defaults, *self.options, *as_root)

    def initialize(self, datadir: Path) -> None:
        """Create a new data directory with mode 0700. The only account is root@localhost without a password.

        Raises HostError if the directory is not empty."""
        datadir.mkdir(mode=0o700, parents=True, exist_ok=True)
        if any(datadir.iterdir()):
            raise HostError(f"{datadir} is not empty", hint="choose another directory, or remove it first")
        shutil.copytree(self.template, datadir, dirs_exist_ok=True, symlinks=True)
        datadir.chmod(0o700)


def find_or_fetch(progress: Progress = ignore_progress) -> MySQLDistribution:
    """Return an Oracle or Percona MySQL server, 8.0.26 or later, for cluster members.

    The server has the semi-sync, clone and Group Replication plugins. If neither PATH nor the cache has such a server,
    the call downloads it, and concurrent calls wait. Raises HostError if no server can be fetched."""
    with locked_cache("MySQL", progress) as cache:
        return _installed(cache, progress) or _cached(cache) or _fetch(cache, progress)


# --- a server on PATH ------------------------------------------------------------------------------


def _installed(cache: Path, progress: Progress) -> MySQLDistribution | None:
    path = os.environ.get("PATH", os.defpath) + ":/usr/sbin:/usr/libexec"  # a normal user's PATH often lacks sbin
    mysqld, client = shutil.which("mysqld", path=path), shutil.which("mysql", path=path)
    if mysqld is None or client is None:
        return None
    version = version_of([mysqld])
    if version is None:
        return None
    stat = Path(mysqld).resolve().stat()
    identity = hashlib.sha256(f"{Path(mysqld).resolve()} {stat.st_size} {stat.st_mtime_ns}".encode()).hexdigest()[:12]
    entry = cache / f"installed-{identity}"
    found = MySQLDistribution(version=version, origin=mysqld, mysqld=(mysqld,), options=(), client_argv=(client,))
    if (entry / "template").is_dir():
        return msgspec.structs.replace(found, template=str(entry / "template"))
    if not _has_plugins(mysqld):
        return None
    progress(f"preparing a data directory for {mysqld}", None)
    try:
        with _new_entry(entry) as building:
            initialize_with_mysqld(found, building / "template")
    except HostError:
        # AppArmor may restrict an installed mysqld to /var/lib/mysql. The caller then downloads another mysqld.
        return None
    return msgspec.structs.replace(found, template=str(entry / "template"))


def version_of(command: list[str]) -> ServerVersion | None:
    """Return the version of a mysqld, None if it does not run or is not suitable."""
    try:
        return ServerVersion.parse(output_of([*command, "--no-defaults", "--version"]).partition(" Ver ")[2])
    except MySQLError:
        return None


def output_of(command: list[str]) -> str:
    """Return the output of a command, "" if it does not run."""
    try:
        return subprocess.run(command, capture_output=True, text=True, timeout=_PROBE_SECONDS, check=False).stdout
    except OSError, subprocess.TimeoutExpired:
        return ""


def _has_plugins(mysqld: str) -> bool:
    """Whether the plugins are where this mysqld looks for them."""
    match = re.search(r"^plugin-dir\s+(\S+)", output_of([mysqld, "--no-defaults", "--verbose", "--help"]), re.MULTILINE)
    return match is not None and all((Path(match[1]) / plugin).is_file() for plugin in _PLUGINS)


# --- a fetched server ------------------------------------------------------------------------------


def _cached(cache: Path) -> MySQLDistribution | None:
    entries = [found for entry in cache.glob("fetched-*/") if (found := _load(entry)) is not None]
    return max(entries, key=lambda found: found.version, default=None)


def _load(entry: Path) -> MySQLDistribution | None:
    try:
        return msgspec.json.decode((entry / "distribution.json").read_bytes(), type=MySQLDistribution)
    except OSError, msgspec.DecodeError, UnicodeDecodeError:
        return None


def _fetch(cache: Path, progress: Progress) -> MySQLDistribution:
    failures = []
    for source in sources():
        with tempfile.TemporaryDirectory(prefix="apt-", dir=cache) as work:
            apt = PrivateApt(Path(work), source)
            try:
                progress(f"reading the package lists of {source.name}", None)
                apt.update()
                packages = _choose_packages(apt)
            except HostError as error:
                failures.append(error)
                continue
            if packages:
                return _install(cache, source, apt, packages, progress)
            failures.append(HostError(f"apt finds none in {source.name}", hint=_INSTALL_HINT))
    raise HostError(
        "no suitable MySQL server is on PATH, and none can be fetched", causes=failures, hint=failures[-1].hint
    )


def _choose_packages(apt: PrivateApt) -> list[Package]:
    for with_closure, files_only in _PACKAGE_SETS:
        closure = [package for package in apt.resolve(with_closure) if not _UNWANTED.match(package.name)]
        if closure:
            extra = [package for package in apt.resolve(files_only) if package.name in files_only] if files_only else []
            return closure + extra
    return []


def _install(
    cache: Path, source: AptSource, apt: PrivateApt, packages: list[Package], progress: Progress
) -> MySQLDistribution:
    megabytes = sum(package.size for package in packages) / 1e6
    apt.download(packages, lambda done: progress(f"downloading MySQL ({megabytes:.0f} MB)", done))
    server = next(package for package in packages if package.name.startswith("mysql-server-core"))
    entry = cache / f"fetched-{server.file.removesuffix('.deb')}"
    with _new_entry(entry) as building:
        apt.unpack(building / "root", lambda done: progress("unpacking MySQL", done))
        progress("preparing a data directory", None)
        draft = _describe(building / "root", origin=f"{server.file} from {source.name}")
        initialize_with_mysqld(draft, building / "template")
        final = msgspec.structs.replace(
            _describe(building / "root", origin=draft.origin, installed_at=entry / "root"),
            template=str(entry / "template"),
        )
        (building / "distribution.json").write_bytes(msgspec.json.encode(final))
    return final


def _describe(root: Path, *, origin: str, installed_at: Path | None = None) -> MySQLDistribution:
    """Return how to run the MySQL server that is unpacked at `root`.

    `installed_at`: where the caller will move `root`; the returned paths point there. The server uses its own dynamic
    loader and libraries, because the machine's C library may be too old or incompatible."""
    final = installed_at or root
    libraries = [path for pattern in ("usr/lib/*-linux-gnu*", "lib/*-linux-gnu*") for path in root.glob(pattern)]
    loader = next((found for path in libraries for found in path.glob("ld-linux*.so.*")), None)
    if loader is None:
        raise HostError(
            "cannot run the downloaded MySQL: the download lacks the C library's ld-linux", hint=_INSTALL_HINT
        )
    private = [path / "mysql" / "private" for path in libraries if (path / "mysql" / "private").is_dir()]
    library_path = ":".join(str(final / path.relative_to(root)) for path in [*libraries, *private])
    run = (str(final / loader.relative_to(root)), "--library-path", library_path)
    runnable_now = (str(loader), "--library-path", ":".join(map(str, [*libraries, *private])))
    version = version_of([*runnable_now, str(root / "usr/sbin/mysqld")])
    if version is None:
        raise HostError("the downloaded mysqld does not run here, or its version is not supported", hint=_INSTALL_HINT)
    share = final / "usr/share/mysql"
    return MySQLDistribution(
        version=version,
        origin=origin,
        mysqld=(*run, str(final / "usr/sbin/mysqld")),
        options=(
            f"--basedir={final / 'usr'}",
            f"--lc-messages-dir={share}",
            f"--character-sets-dir={share / 'charsets'}",
            f"--plugin-dir={final / 'usr/lib/mysql/plugin'}",
            "--secure-file-priv=",
        ),
        client_argv=(*run, str(final / "usr/bin/mysql")),
    )


def initialize_with_mysqld(
    distribution: MySQLDistribution, datadir: Path, *, defaults_file: Path | None = None
) -> None:
    """Run `mysqld --initialize-insecure`. Raises HostError."""
    datadir.mkdir(mode=0o700, parents=True, exist_ok=True)
    command = [
        *distribution.mysqld_argv(defaults_file=defaults_file),
        "--initialize-insecure",
        f"--datadir={datadir}",
        "--innodb-redo-log-capacity=8M" if distribution.version >= (8, 0, 30) else "--innodb-log-file-size=4M",
    ]
    try:
        result = subprocess.run(
            command, capture_output=True, errors="replace", timeout=_INITIALIZE_SECONDS, check=False, cwd="/"
        )
    except (OSError, subprocess.TimeoutExpired) as error:
        why = error.strerror if isinstance(error, OSError) else f"it did not finish within {error.timeout:.0f} s"
        raise HostError(f"mysqld cannot initialise {datadir}", causes=[why or error]) from error
    if result.returncode != 0:
        raise HostError(f"mysqld cannot initialise {datadir}:{complaints(result.stderr)}", hint=distribution.advice)
    # Remove auto.cnf: otherwise all copies of this directory would have the same server_uuid.
    (datadir / "auto.cnf").unlink(missing_ok=True)


def complaints(log: str) -> str:
    """Return the errors in mysqld's log, or else its end: indented lines, each after a line break."""
    lines = [re.sub(r"^\S+ \d+ (?=\[)", "", line) for line in log.splitlines() if line.strip()]  # no time and thread
    errors = list(dict.fromkeys(line for line in lines if "[error]" in line.lower()))
    shown = errors[:_LOG_LINES_MAX] or lines[-_LOG_LINES_MAX:] or ["no output"]
    text = "".join(f"\n  {shortened(line)}" for line in shown)
    return re.sub(r"(?i)((?:password|pwd|secret|token)(?:.id)?=).*", r"\1...", text)  # it quotes unknown options


# --- the cache -------------------------------------------------------------------------------------


@contextlib.contextmanager
def locked_cache(program: str, progress: Progress) -> Iterator[Path]:
    """Yield the cache's directory for this program, once no other run uses it. Raises HostError."""
    cache = cache_directory() / program.lower()
    try:
        cache.mkdir(parents=True, exist_ok=True)
    except OSError as error:
        raise HostError(
            f"cannot write the cache {cache}: {error.strerror}",
            hint="set RAFTCTL_CACHE to a writable directory",
        ) from error
    with (cache / "lock").open("w") as file:
        try:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            progress(f"waiting for another run that is preparing {program}", None)
            fcntl.flock(file, fcntl.LOCK_EX)
        yield cache


@contextlib.contextmanager
def _new_entry(entry: Path) -> Iterator[Path]:
    """Yield a temporary directory in which the caller builds a cache entry.

    If the `with` block succeeds, the directory is renamed to `entry`. Otherwise it is removed."""
    building = Path(tempfile.mkdtemp(prefix=".building-", dir=entry.parent))
    try:
        yield building
        building.rename(entry)
    finally:
        shutil.rmtree(building, ignore_errors=True)
