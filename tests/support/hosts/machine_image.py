"""The disk, the kernel and root's SSH key of a virtual machine. They are kept until their recipe changes."""

from __future__ import annotations

import fcntl
import hashlib
import shutil
import subprocess
import tempfile
from pathlib import Path

from tests.support.container_image import BUILD_SECONDS, IMAGE, build, docker
from tests.support.programs.sshd import make_key

IMAGES = Path(__file__).resolve().parents[3] / "build" / "machines"
DOCKERFILE = Path(__file__).with_name("machine.Dockerfile")
# Docker keeps neither SELinux's labels nor the files that it mounts into a container.
# The host's own name does not resolve, as on many machines in clouds. sudo then warns with each command.
_PACK = """set -eo pipefail
mkdir root && docker export "$1" | tar -x --numeric-owner -C root
rm -f root/.dockerenv root/etc/hostname
echo '127.0.0.1 localhost' > root/etc/hosts
install -D -m 600 key.pub root/root/.ssh/authorized_keys
unshare --mount sh -ec 'mount -t proc proc root/proc
  chroot root setfiles -m -F -e /proc /etc/selinux/default/contexts/files/file_contexts /'
cp root/boot/vmlinuz-* kernel && cp root/boot/initrd.img-* initrd
mkfs.ext4 -q -E lazy_itable_init=0 -d root disk 16G
rm -r root
"""


def machine_image() -> Path:
    """Return the directory with `disk`, `kernel`, `initrd` and `key`. The image of the container hosts must exist."""
    version = hashlib.sha256((IMAGE + DOCKERFILE.read_text() + _PACK).encode()).hexdigest()[:12]
    IMAGES.mkdir(parents=True, exist_ok=True)
    with (IMAGES / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not (IMAGES / version).exists():
            for outdated in filter(Path.is_dir, IMAGES.iterdir()):
                shutil.rmtree(outdated)
            draft = Path(tempfile.mkdtemp(dir=IMAGES))
            _make(draft, f"raftctl-test-machine:{version}")
            draft.rename(IMAGES / version)
    return IMAGES / version


def _make(directory: Path, tag: str) -> None:
    build(DOCKERFILE.read_bytes(), f"HOST={IMAGE}", tag)
    make_key(directory / "key")
    container = docker("create", tag)
    try:
        subprocess.run(["bash", "-c", _PACK, "pack", container], cwd=directory, check=True, timeout=BUILD_SECONDS)
    finally:
        docker("rm", container)
