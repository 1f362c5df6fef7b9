"""A bundle as a .deb, an .rpm and a tarball.

Each function writes one file into the directory `out`, returns it, and raises HostError. `fast` is for tests: it saves
time instead of space. A package with a higher `revision` upgrades one of the same version."""

from __future__ import annotations

import contextlib
import gzip
import hashlib
import os
import shutil
import tempfile
from collections.abc import Iterator
from pathlib import Path

from packages.bundle import machine_of, open_to_all
from packages.machines import in_debian
from packages.third_party import GLIBC, HOME
from packages.tools import FILES, ROOT, files_in, run, write
from raftctl import __version__


def deb(bundle: Path, out: Path, *, revision: int = 1, fast: bool = False) -> Path:
    machine = in_debian(machine_of(bundle))
    package = out / f"raftctl_{__version__}-{revision}_{machine}.deb"
    with _installed(bundle) as root:
        (root / "usr/share/zsh/site-functions").rename(root / "usr/share/zsh/vendor-completions")
        files = files_in(root)
        kilobytes = sum(path.stat().st_size // 1024 + 1 for path in files)
        builder = f"{os.environ.get('DEBFULLNAME', 'Local build')} <{os.environ.get('DEBEMAIL', 'root@localhost')}>"
        control = _filled("control", revision, machine=machine, kilobytes=str(kilobytes), maintainer=builder)
        write(root / "DEBIAN/control", control)
        write(root / "DEBIAN/md5sums", "".join(f"{_md5(path)}  {path.relative_to(root)}\n" for path in files))
        write(root / "DEBIAN/postrm", (FILES / "after-removal.sh").read_text(), mode=0o755)
        open_to_all(root / "DEBIAN")
        run("dpkg-deb", "--root-owner-group", "-Znone" if fast else "-Zxz", "--build", root, package)
    return package


def rpm(bundle: Path, out: Path, *, revision: int = 1, fast: bool = False) -> Path:
    machine = machine_of(bundle)
    package = out / f"raftctl-{__version__}-{revision}.{machine}.rpm"
    with _installed(bundle) as root:
        top, script = root.parent, (FILES / "after-removal.sh").read_text()
        payload = "w0.gzdio" if fast else "w6.xzdio"  # rpm reads zstd only from RHEL 8.2 on
        write(top / "raftctl.spec", _filled("raftctl.spec", revision, payload=payload, after_removal=script))
        run(
            "rpmbuild",
            "-bb",
            "--quiet",
            f"--target={machine}-linux",
            "--define",
            f"_topdir {top}",
            top / "raftctl.spec",
        )
        shutil.move(top / "RPMS" / machine / package.name, package)
    return package


def tarball(bundle: Path, out: Path, *, fast: bool = False) -> Path:
    name = f"raftctl-{__version__}-linux-{machine_of(bundle)}"
    package = out / f"{name}.tar.gz"
    run(
        *("tar", "--create", "--file", package, "--use-compress-program", f"gzip -n -{1 if fast else 9}"),
        *("--sort=name", "--owner=root:0", "--group=root:0", f"--transform=s/^[.]/{name}/", "--directory", bundle, "."),
    )
    return package


@contextlib.contextmanager
def _installed(bundle: Path) -> Iterator[Path]:
    """Yield a directory with the files as a host gets them. Its parent is free for other use."""
    with tempfile.TemporaryDirectory(dir=bundle.parent) as scratch:
        root = Path(scratch, "root")
        share, licences = root / "usr/share", bundle / "licenses"
        shutil.copytree(bundle, root / HOME.lstrip("/"), copy_function=os.link)
        shutil.copytree(bundle / "share", share)
        run("gzip", "-9n", share / "man/man1/raftctl.1")
        texts = ((licences / name).read_text() for name in ("raftctl/LICENSE", "README", "CONTENTS"))
        write(share / "doc/raftctl/copyright", "\n".join(texts))
        write(share / "doc/raftctl/changelog.gz", gzip.compress((ROOT / "CHANGELOG.md").read_bytes(), mtime=0))
        (share / "raftctl").symlink_to("../lib/raftctl/lib/raftctl/share")
        (root / "usr/bin").mkdir()
        (root / "usr/bin/raftctl").symlink_to("../lib/raftctl/raftctl")
        open_to_all(root)
        yield root


def _filled(template: str, revision: int, **values: str) -> str:
    values |= {"version": __version__, "revision": str(revision), "glibc": GLIBC}
    text = (FILES / template).read_text()
    for name, value in values.items():
        text = text.replace(f"@{name.upper()}@", value)
    return text


def _md5(path: Path) -> str:
    return hashlib.md5(path.read_bytes(), usedforsecurity=False).hexdigest()
