"""The hosts whose expired certificate bootstrap replaces before it asks the controllers."""

from __future__ import annotations

import datetime as dt
from pathlib import Path

import pytest

from raftctl.bootstrap import set_up
from raftctl.bootstrap.checks.host_facts import HostFacts
from raftctl.bootstrap.credentials.cluster_ca import KeyPair, bundle, create_authority, issue_node, uid_in
from raftctl.errors import RefusedError
from raftctl.inventory.model import ClusterInventory
from tests.support.builders.bootstrap_builders import configuration

NOW = dt.datetime.now(dt.UTC)
YEARS = dt.timedelta(days=365)


def inventory(tmp_path: Path) -> ClusterInventory:
    from raftctl.inventory.load import load_inventory

    path = tmp_path / "inventory.yaml"
    path.write_text(
        "orders:\n  vars: {raftctl: {}}\n  hosts:\n"
        + "".join(f"    db{number}: {{ansible_host: 192.0.2.{number}}}\n" for number in (1, 2, 3))
    )
    return load_inventory(path).cluster("orders")


def certificate(authority: KeyPair, *, age: dt.timedelta = dt.timedelta(), uid: str = "") -> bytes:
    return issue_node(authority, "db1", "192.0.2.1", now=NOW - age, uid=uid).certificate


def ended(
    tmp_path: Path, *, authority: bytes, trusted: bytes, own: bytes, node: str = "db1", cluster_id: str = "abc"
) -> list[str]:
    """Return the hosts to renew if only db1 has a controller, with these certificates."""
    facts = {name: HostFacts(name=name) for name in ("db2", "db3")}
    facts["db1"] = HostFacts(name="db1", config=configuration(node=node), certificate=own, authorities=trusted)
    found = set_up.hosts_to_renew(inventory(tmp_path), facts, authority, cluster_id, now=NOW)
    return [host.name for host in found]


def test_only_invalid_certificates_are_renewed(tmp_path: Path) -> None:
    authority = create_authority("orders", now=NOW - 11 * YEARS)
    ours = {"authority": authority.certificate, "trusted": authority.certificate}
    assert ended(tmp_path, **ours, own=certificate(authority)) == []
    assert ended(tmp_path, **ours, own=certificate(authority, age=9.5 * YEARS)) == []
    assert ended(tmp_path, **ours, own=certificate(authority, age=10.5 * YEARS)) == ["db1"]
    assert ended(tmp_path, **ours, own=certificate(authority, age=-YEARS)) == ["db1"]  # not valid yet
    assert ended(tmp_path, **ours, own=b"invalid") == ["db1"]


def test_an_expired_authority_is_replaced(tmp_path: Path) -> None:
    old, new = create_authority("orders", now=NOW - 21 * YEARS), create_authority("orders", now=NOW)
    both = bundle(new.certificate, old.certificate)
    own = certificate(old)
    assert ended(tmp_path, authority=new.certificate, trusted=old.certificate, own=own) == ["db1"]
    assert ended(tmp_path, authority=new.certificate, trusted=new.certificate, own=own) == ["db1"]  # interrupted
    assert ended(tmp_path, authority=both, trusted=both, own=certificate(new)) == []


def test_an_unfinished_rotation_is_not_disturbed(tmp_path: Path) -> None:
    old, new = create_authority("orders", now=NOW), create_authority("orders", now=NOW)
    both, own = bundle(new.certificate, old.certificate), certificate(old)
    assert ended(tmp_path, authority=old.certificate, trusted=both, own=own) == []
    assert ended(tmp_path, authority=both, trusted=both, own=own) == []
    assert ended(tmp_path, authority=both, trusted=new.certificate, own=certificate(new)) == []


def test_an_authority_that_was_replaced_from_another_machine_is_kept(tmp_path: Path) -> None:
    old, new = create_authority("orders", now=NOW), create_authority("orders", now=NOW)
    with pytest.raises(RefusedError, match="does not use the certificate authority") as caught:
        ended(tmp_path, authority=old.certificate, trusted=new.certificate, own=certificate(new))
    assert caught.value.reason == "other-authority"


def test_controllers_of_other_clusters_and_members_are_ignored(tmp_path: Path) -> None:
    authority = create_authority("orders", now=NOW).certificate
    assert ended(tmp_path, authority=authority, trusted=authority, own=b"", cluster_id="other") == []
    assert ended(tmp_path, authority=authority, trusted=authority, own=b"", node="w1") == []


def test_the_uid_is_read_from_the_certificate() -> None:
    authority = create_authority("orders", now=NOW)
    assert uid_in(certificate(authority, uid="u7")) == "u7"
    assert uid_in(certificate(authority)) == ""
    assert uid_in(b"invalid") is None
