"""Read the inventory's section `notify`. URLs are secrets, so no error here shows a value."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Final

import msgspec

from raftctl.cluster.events import Severity
from raftctl.errors import UsageError
from raftctl.inventory.fields import Fields, fault
from raftctl.inventory.model import ClusterInventory, Notify
from raftctl.inventory.secret_files import lines_of
from raftctl.secret import Secret

URLS_MAX: Final = 20
HINT: Final = "docs/operate/notifications.md shows the URLs of the usual services"
_SCHEME: Final = r"[A-Za-z][A-Za-z0-9]{0,31}://"


class Receivers(msgspec.Struct, frozen=True, kw_only=True):
    """All URLs of a cluster, and the least severe events that they get."""

    urls: tuple[Secret, ...] = ()
    level: Severity = Severity.WARNING


def notify_settings(top: Fields) -> Notify:
    """Raises UsageError. It does not read `urls_file`: most commands do not need it."""
    written = top.unchecked("notify")
    if written is None:
        return Notify()
    if not isinstance(written, Mapping) or not all(re.fullmatch(r"[\w-]+", str(key)) for key in written):
        top.fault("notify", "must be a mapping with the keys urls, urls_file or level", hint=HINT)
    section = top.section("notify")
    if isinstance(path := section.unchecked("urls_file"), str) and "://" in path:
        section.fault("urls_file", "must be an absolute path, not a URL", hint="write URLs under `urls`")
    found = Notify(
        urls=_listed(section),
        urls_file=section.absolute_path("urls_file", ""),
        level=section.choice("level", Severity.WARNING),
    )
    section.done()
    return found


def _listed(section: Fields) -> tuple[Secret, ...]:
    written = section.unchecked("urls")
    urls: list[str] = []
    for item in written if isinstance(written, list) else [] if written is None else [written]:
        text = Fields({"urls": item}, section.path("urls")[:-1]).raw("urls") or ""
        if not isinstance(text, str):
            section.fault("urls", "must be a URL or a list of URLs", hint="put each URL in quotes")
        urls += _split(text)
    for number, url in enumerate(urls, start=1):
        if url and not _is_url(url):
            section.fault("urls", f"number {number} is not a URL of the form service://...", hint=HINT)
    return tuple(map(Secret, urls))


def read_receivers(cluster: ClusterInventory) -> Receivers:
    """Return the URLs of the inventory, and then those of its file. Raises UsageError."""
    notify, where = cluster.notify, (cluster.name, "raftctl", "notify")
    if not all(notify.urls):  # going on would silently remove it from the hosts
        fault((*where, "urls"), "has an empty URL", hint="set the variable that it comes from, or remove the URL")
    urls = tuple(dict.fromkeys([*notify.urls, *(_from_file(notify.urls_file) if notify.urls_file else ())]))
    if len(urls) > URLS_MAX:
        fault(
            where, f"has {len(urls)} URLs, and at most {URLS_MAX} are allowed", hint="use a mailing list or a channel"
        )
    return Receivers(urls=urls, level=notify.level)


def _from_file(path: str) -> list[Secret]:
    what = f"notify.urls_file ({path})"
    urls: list[str] = []
    for number, line in lines_of(path, what):
        urls += _split(line)
        if not all(map(_is_url, urls)):
            raise UsageError(f"line {number} of {what} is not a URL of the form service://...", hint=HINT)
    if not urls:
        raise UsageError(f"{what} has no URL", hint="write one URL in each line, or remove the setting")
    return list(map(Secret, urls))


def _split(text: str) -> list[str]:
    """As in Apprise, a space or a comma separates URLs only if another one follows."""
    return re.split(rf"[\s,]+(?={_SCHEME})", text.strip())


def _is_url(text: str) -> bool:
    return re.match(_SCHEME, text) is not None and text.isprintable()


def masked(url: Secret) -> str:
    """Return only the service: even the host part of a URL may be a token."""
    scheme = re.match(_SCHEME, url.reveal())
    return f"{scheme[0]}***" if scheme else ""


def url_name(position: int, url: Secret) -> str:
    """Return what logs and errors call the URL at `position`."""
    return f"URL {position + 1} ({masked(url).partition(':')[0]})"
