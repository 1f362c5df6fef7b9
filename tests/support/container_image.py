"""Images for the test hosts: Debian stable by debootstrap, plus the sandbox's layers.

It uses only the standard library, so `python3 -m tests.support.container_image` can build them early."""

from __future__ import annotations

import fcntl
import hashlib
import signal
import subprocess
import sys
import tempfile
from pathlib import Path

HOST_FILE = Path(__file__).resolve().parents[2] / "raftctl" / "sandbox" / "host.Dockerfile"
BARE_FILE = Path(__file__).with_name("bare_host.Dockerfile")
VERSION = hashlib.sha256(HOST_FILE.read_bytes() + BARE_FILE.read_bytes()).hexdigest()[:12]
BASE = "raftctl-test-base:2"  # a change of what follows needs another number
IMAGE = f"raftctl-test-host:{VERSION}"
BARE_IMAGE = f"raftctl-test-bare:{VERSION}"  # without MySQL, which can be installed from a directory
WITHOUT_PYTHON = b"""ARG HOST
FROM ${HOST}
RUN dpkg --purge --force-depends $(dpkg-query -W -f '${db:Status-Status} ${Package}\\n' '*python*' \\
    | sed -n 's/^installed //p') \\
 && rm -rf /usr/lib/python3* && test -z "$(find / -xdev -name 'python*' ! -type d -executable)"
"""
NO_PYTHON_IMAGE = f"raftctl-test-no-python:{hashlib.sha256(VERSION.encode() + WITHOUT_PYTHON).hexdigest()[:12]}"
SUITE, MIRROR = "trixie", "http://deb.debian.org/debian"
BUILD_SECONDS, CALL_SECONDS = 1800.0, 120.0


def docker(*arguments: str, timeout: float = CALL_SECONDS, data: bytes = b"") -> str:
    done = subprocess.run(["docker", *arguments], input=data, capture_output=True, timeout=timeout, check=False)
    assert done.returncode == 0, f"docker {' '.join(arguments)}: {done.stdout.decode()[-2000:]}{done.stderr.decode()}"
    return done.stdout.decode().strip()


def is_there(image: str) -> bool:
    return bool(docker("images", "--quiet", image))


def make_images(*, also: str = IMAGE) -> None:
    """Build `IMAGE` and the image `also`, if they are missing. Wait if another process builds them now."""
    with Path(tempfile.gettempdir(), "raftctl-test-image.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not is_there(BASE):
            _make_base()
        if not is_there(IMAGE):
            build(HOST_FILE.read_bytes(), f"BASE={BASE}", IMAGE)
        if also == BARE_IMAGE and not is_there(BARE_IMAGE):
            build(BARE_FILE.read_bytes(), f"HOST={IMAGE}", BARE_IMAGE)
        if also == NO_PYTHON_IMAGE and not is_there(NO_PYTHON_IMAGE):
            build(WITHOUT_PYTHON, f"HOST={IMAGE}", NO_PYTHON_IMAGE)


def _make_base() -> None:
    with tempfile.TemporaryDirectory(prefix="raftctl-image-") as directory:
        root = Path(directory) / "root"
        command = ["debootstrap", "--variant=minbase", SUITE, str(root), MIRROR]
        subprocess.run(command, check=True, timeout=BUILD_SECONDS, stdout=subprocess.DEVNULL)
        tar = subprocess.Popen(["tar", "-C", str(root), "-c", "."], stdout=subprocess.PIPE)
        subprocess.run(["docker", "import", "-", BASE], stdin=tar.stdout, check=True, timeout=BUILD_SECONDS)
        assert tar.wait(CALL_SECONDS) == 0


def build(dockerfile: bytes, argument: str, tag: str) -> None:
    command = ["build", "--network", "host", "--build-arg", argument, "--tag", tag, "-"]
    docker(*command, timeout=BUILD_SECONDS, data=dockerfile)


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))  # nothing is left behind then, either
    make_images()
