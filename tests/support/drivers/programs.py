"""Build the five applications. Debian has most of their drivers; pip and npm fetch the others."""

from __future__ import annotations

import contextlib
import hashlib
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import NamedTuple

import pytest

from raftctl.hosts.local import cache_directory

_JARS = tuple(f"/usr/share/java/{name}.jar" for name in ("HikariCP", "mariadb-java-client", "slf4j-api", "slf4j-nop"))
_CLASSES = ("-cp", ":".join((".", *_JARS)))
_GOPATH = "/usr/share/gocode"


class Program(NamedTuple):
    """`build` and `command` run in a directory with a copy of `file`.

    `needs`: programs, and patterns of absolute paths. Debian's `packages` have them."""

    title: str
    file: str
    command: tuple[str, ...]
    build: tuple[str, ...] = ()
    needs: tuple[str, ...] = ()
    packages: str = ""

    @property
    def source(self) -> str:
        return Path(__file__).with_name(self.file).read_text()


DRIVERS = {
    "php": Program(
        "PHP PDO",
        "client.php",
        ("php", "client.php"),
        needs=("php", "/usr/lib/php/*/pdo_mysql.so"),
        packages="php-cli php-mysql",
    ),
    "go": Program(
        "Go",
        "client.go",
        ("./client",),
        ("env", "GO111MODULE=off", f"GOPATH={_GOPATH}", "go", "build", "client.go"),
        needs=("go", f"{_GOPATH}/src/github.com/go-sql-driver/mysql"),
        packages="golang-go golang-github-go-sql-driver-mysql-dev",
    ),
    "hikari": Program(
        "HikariCP",
        "Client.java",
        # The optimising compiler would take a core from the servers while a young process is measured.
        ("java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", *_CLASSES, "Client"),
        ("javac", *_CLASSES, "Client.java"),
        needs=("javac", *_JARS),
        packages="default-jdk-headless libhikaricp-java libmariadb-java",
    ),
    "sqlalchemy": Program(
        "SQLAlchemy",
        "client.py",
        (sys.executable, "client.py"),  # with raftctl's PyMySQL
        (sys.executable, "-m", "pip", "install", "--target", ".", "SQLAlchemy==2.1.10"),
    ),
    "node": Program(
        "Node mysql2",
        "client.js",
        ("node", "client.js"),
        ("npm", "install", "--prefix", ".", "--ignore-scripts", "--no-audit", "mysql2@3.27.0"),
        needs=("node", "npm"),
        packages="nodejs npm",
    ),
}


def built(driver: str) -> Path:
    """Return the program's directory in the cache. Skips the test if a package is missing."""
    program = DRIVERS[driver]
    if not all(any(Path("/").glob(need[1:])) if need[0] == "/" else shutil.which(need) for need in program.needs):
        pytest.skip(f"the driver {driver} is missing: install the packages {program.packages}")
    digest = hashlib.sha256(repr((program.source, program.build[1:])).encode()).hexdigest()
    directory = cache_directory() / "drivers" / f"{driver}-{digest[:12]}"
    if not directory.is_dir():
        directory.parent.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(dir=directory.parent) as work:
            Path(work, program.file).write_text(program.source)
            if program.build:
                done = subprocess.run(program.build, cwd=work, capture_output=True, text=True, timeout=240)
                assert done.returncode == 0, done.stdout + done.stderr
            with contextlib.suppress(OSError):  # another worker was faster
                Path(work).rename(directory)
    return directory
