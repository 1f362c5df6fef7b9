"""Find out how a running mysqld was started, and which option files it reads."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Final

import msgspec

from raftctl.bootstrap.checks.script import run_python
from raftctl.hosts.base import Host, python_command
from raftctl.mysql.connection.version import ServerVersion
from raftctl.mysql.option_files import Option, option, read_options, server_groups

# The process is the one that listens at the socket. Without CAP_SYS_PTRACE, root sees only its command line and ids.
_PROCESS: Final = """import base64, json, os, pwd, re, shutil, socket, stat, struct, subprocess, sys
with socket.socket(socket.AF_UNIX) as probe:
    probe.settimeout(5)
    probe.connect(sys.argv[1])
    pid, uid, gid = struct.unpack("3i", probe.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, 12))
def proc(name):
    try:
        with open("/proc/%d/%s" % (pid, name), "rb") as file:
            return [os.fsdecode(part) for part in file.read().split(b"\\0") if part]
    except PermissionError:
        return []
argv = proc("cmdline")
if not argv:
    sys.exit("cannot read the command line of mysqld, process %d" % pid)
end = next((n for n, word in enumerate(argv) if os.path.basename(word).startswith("mysqld")), 0) + 1
program, arguments = [shutil.which(argv[0]) or argv[0]] + argv[1:end], argv[end:]
environment = dict(entry.partition("=")[::2] for entry in proc("environ"))
if not environment:
    environment = {"HOME": entry.pw_dir for entry in pwd.getpwall() if entry.pw_uid == uid}
def given(name):
    return next((word.partition("=")[2] for word in arguments if word.startswith("--%s=" % name)), "")
"""
_READ: Final = (
    _PROCESS
    + """files, directories = {}, {}
def collect(path):
    if path in files or len(files) > 500:
        return
    try:
        with open(os.open(path, os.O_RDONLY | os.O_NONBLOCK), "rb") as file:
            mode = os.fstat(file.fileno()).st_mode
            if not stat.S_ISREG(mode) or mode & stat.S_IWOTH:  # mysqld ignores a file that everybody can write
                return
            data = file.read(1 << 20)
    except OSError:
        return
    files[path] = base64.b64encode(data).decode()
    for kind, target in re.findall(r"(?m)^\\s*!\\s*(includedir|include)[ \\t]+(.*\\S)", os.fsdecode(data)):
        if kind == "include":
            collect(target)
        elif os.path.isdir(target):
            directories[target] = sorted(name for name in os.listdir(target) if name.endswith(".cnf"))
            for name in directories[target]:
                collect(target.rstrip("/") + "/" + name)
if "--no-defaults" in arguments:
    places = []
elif given("defaults-file"):
    places = [given("defaults-file")]
else:
    homes = [(sys.argv[2].rstrip("/") + "/etc", "my.cnf"), (environment.get("MYSQL_HOME"), "my.cnf")]
    homes += [(given("defaults-extra-file"), ""), (environment.get("HOME"), ".my.cnf")]
    places = ["/etc/my.cnf", "/etc/mysql/my.cnf"] + [os.path.join(*home).rstrip("/") for home in homes if home[0]]
places = [os.path.join("/", place) for place in places]
for place in places:
    collect(place)
def is_free(port):
    with socket.socket() as trial:
        trial.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            trial.bind(("127.0.0.1", port))
        except OSError:
            return False
    return True
try:
    is_replaced = os.readlink("/proc/%d/exe" % pid).endswith(" (deleted)")
except OSError:
    is_replaced = False
print(json.dumps({
    "places": places,
    "files": files,
    "directories": directories,
    "arguments": arguments,
    "suffix": given("defaults-group-suffix") or environment.get("MYSQL_GROUP_SUFFIX", ""),
    "spare_directory": "/etc/my.cnf.d" if os.path.isdir("/etc/my.cnf.d") else "",
    "free_admin_port": next(filter(is_free, range(int(sys.argv[3]), 65536)), 0),
    "is_replaced": is_replaced,
}))
"""
)
# A mysqld that root starts reads its files before it changes its user. Root runs only a program that is root's own.
_ASK: Final = (
    _PROCESS
    + """def printed(user, group):
    def become():
        if os.geteuid() == 0:
            os.setgroups([number for entry in pwd.getpwall() if entry.pw_uid == user
                          for number in os.getgrouplist(entry.pw_name, group)])
            os.setgid(group)
            os.setuid(user)
    first = [word for word in arguments if re.match("--(no-)?defaults", word)]
    rest = [word for word in arguments if word not in first and not re.match("-D|--daemonize", word)]
    return subprocess.run(program + first + [sys.argv[2]] + rest, env=environment, cwd="/", timeout=8,
                          preexec_fn=become, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE,
                          stderr=subprocess.STDOUT).stdout
def is_roots(path):
    is_own = os.path.lexists(path) and os.lstat(path).st_uid == 0
    return is_own and (path == "/" or is_roots(os.path.dirname(path)))
said = printed(uid, gid)
is_trusted = end == 1 and is_roots(os.path.abspath(program[0])) and is_roots(os.path.realpath(program[0]))
if sys.argv[2] == "--print-defaults" and b"--skip_replica_start" not in said and is_trusted:
    environment = {name: value for name, value in environment.items() if name.startswith("MYSQL_")}
    as_root = printed(0, 0) if uid and os.geteuid() == 0 else b""
    said = as_root if b"--user=" in as_root and b"--user=" not in said else said
print(json.dumps(said.decode(errors="replace")))
"""
)
# The owner of a directory or link on the path could point it at any file, so this takes that user's rights.
_REPLACE: Final = """import base64, json, os, shutil, sys, tempfile
path, data = sys.argv[1], json.load(sys.stdin)
def owners(path):
    while path != "/":
        if os.path.islink(path) or os.path.isdir(path):
            yield os.lstat(path)
        path = os.path.dirname(path)
for found in list(owners(path)) + list(owners(os.path.realpath(path))):
    if found.st_uid and os.geteuid() == 0:
        os.setgroups([])
        os.setgid(found.st_gid)
        os.setuid(found.st_uid)
if data is None:
    if os.path.lexists(path):
        os.unlink(path)
    sys.exit()
path = os.path.realpath(path)
descriptor, draft = tempfile.mkstemp(dir=os.path.dirname(path), prefix=".raftctl-")
try:
    with open(descriptor, "wb") as file:
        file.write(base64.b64decode(data))
        file.flush()
        os.fchmod(descriptor, 0o644)
        if os.path.exists(path):
            if os.geteuid() == 0:
                os.fchown(descriptor, os.stat(path).st_uid, os.stat(path).st_gid)
            shutil.copystat(path, draft)  # with its ACL and SELinux label
            os.utime(draft)
        os.fsync(descriptor)
    os.replace(draft, path)
except BaseException:
    os.unlink(draft)
    raise
os.fsync(os.open(os.path.dirname(path), os.O_RDONLY))
"""
_REPLACE_SECONDS: Final = 30.0
_FATAL: Final = re.compile(
    r"(?<=\[ERROR\] \[MY-0000\d\d\] \[Server\] )unknown (?:variable |option )'-*(?P<name>[^=']+)"
    r"|(?:Error while setting value|Found option without preceding group|Wrong group definition).*"
)


class Startup(msgspec.Struct, frozen=True, kw_only=True):
    """The option files and the command line of a mysqld."""

    places: tuple[str, ...]  # where mysqld looks for option files, in its order
    files: dict[str, bytes]  # those that exist, and all that they include
    directories: dict[str, tuple[str, ...]] = {}  # the names in each `!includedir`, in mysqld's order
    arguments: tuple[str, ...] = ()
    suffix: str = ""  # of option groups
    spare_directory: str = ""  # RPMs create a directory for option files, but do not include it
    free_admin_port: int = 0  # admin_port if nothing listens there, else the next free port
    is_replaced: bool = False  # mysqld's program has changed on disk, so a restart would upgrade the server

    def __repr__(self) -> str:
        return f"Startup({', '.join(self.files)})"  # option files may contain passwords

    def options(self, version: tuple[int, int, int], changed: Mapping[str, bytes] | None = None) -> list[Option]:
        """Return the options in mysqld's order: the last one wins. `changed` has files as they will be."""
        files = {**self.files, **(changed or {})}

        def names(directory: str) -> list[str]:
            inside = f"{directory.rstrip('/')}/"
            return [name for path in files if "/" not in (name := path.removeprefix(inside))]

        groups = server_groups(version, self.suffix)
        found = [
            one for place in self.places for one in read_options(place, groups, read=files.get, list_directory=names)
        ]
        return found + [_argument(word[2:]) for word in self.arguments if word.startswith("--")]


def _argument(word: str) -> Option:
    name, equals, value = word.partition("=")
    return option(name, value if equals else None)


def read_startup(machine: Host, socket: str, variables: Mapping[str, str]) -> Startup:
    """Look at the mysqld that listens at `socket` and has these global `variables`. Raises HostError."""
    return run_python(machine, _READ, [socket, variables["basedir"], variables["admin_port"]], Startup)


def printed_options(machine: Host, socket: str) -> list[Option]:
    """Ask mysqld's own program which options it would get from its files now. Raises HostError."""
    said = run_python(machine, _ASK, [socket, "--print-defaults"], str).partition("following arguments:")[2]
    return [_argument(word.strip()) for word in f" {said.strip()}".split(" --")[1:]]


def installed_version(machine: Host, socket: str) -> ServerVersion:
    """Return the version with which the running mysqld would start again. Raises HostError or MySQLError."""
    return ServerVersion.parse(run_python(machine, _ASK, [socket, "--version"], str).partition(" Ver ")[2])


def startup_error(machine: Host, socket: str, variables: Mapping[str, str]) -> str | None:
    """Return why mysqld would not start with its option files as they are now. Raises HostError.

    This check of mysqld ends at the first option of a plugin that INSTALL PLUGIN has installed."""
    found = _FATAL.search(run_python(machine, _ASK, [socket, "--validate-config"], str))
    if found is None or (found["name"] and option(found["name"], None).name in variables):
        return None
    return f"unknown option {found['name']}" if found["name"] else found[0]


def replace_file(machine: Host, path: str, data: bytes | None) -> None:
    """Write an option file atomically, or delete it if `data` is None. Raises HostError.

    An existing file keeps its owner and mode, and a symbolic link stays one."""
    encoded = msgspec.json.encode(data)
    machine.run(python_command(machine.python, _REPLACE, path), data=encoded, timeout=_REPLACE_SECONDS)
