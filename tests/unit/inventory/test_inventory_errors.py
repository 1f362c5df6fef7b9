"""Errors in an inventory are UsageErrors that name the path to the fault."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest
import yaml
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from raftctl.errors import UsageError
from raftctl.inventory.load import find_inventory, load_inventory, parse_inventory
from raftctl.inventory.relations import require_odd_number


def refusal(text: str | bytes) -> UsageError:
    with pytest.raises(UsageError) as caught:
        parse_inventory(text.encode() if isinstance(text, str) else text)
    assert "\n" not in str(caught.value)
    return caught.value


def test_an_unusable_path_is_a_usage_error(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("x" * 300, "/nowhere/inventory.yaml"):
        with pytest.raises(UsageError, match=name):
            find_inventory(name)
        monkeypatch.setenv("RAFTCTL_INVENTORY", name)
        with pytest.raises(UsageError, match=name):
            find_inventory()


def orders(*, raftctl: str = "{}", db2: str = "{}", more: str = "") -> str:
    return f"""
all:
  children:
    orders:
      vars: {{raftctl: {raftctl}}}
      hosts:
        db1: {{}}
        db2: {db2}
        db3: {{}}
{more}
"""


@pytest.mark.parametrize(
    ("db2", "message"),
    [
        ("{raftctl_role: master}", "orders -> db2 -> raftctl_role: must be data, witness or async"),
        ("{raftctl_role: [data]}", "orders -> db2 -> raftctl_role: must be data, witness or async"),
        (f"{{raftctl_zone: {'x' * 256}}}", "orders -> db2 -> raftctl_zone: must be text of at most 255 characters"),
        ("{raftctl_prio: 1}", "orders -> db2 -> raftctl_prio: is not a setting"),
        ("{raftctlzone: 1}", "orders -> db2 -> raftctlzone: is not a setting: raftctl's settings start with raftctl_"),
        ("{raftctl: {}}", "orders -> db2 -> raftctl: cannot be set on a host"),
        ("{raftctl_priority: high}", "orders -> db2 -> raftctl_priority: must be a whole number, not 'high'"),
        ("{raftctl_api_port: 70000}", "orders -> db2 -> raftctl_api_port: must be 1 to 65535, not 70000"),
        ("{raftctl_api_port: true}", "orders -> db2 -> raftctl_api_port: must be a whole number, not true"),
        ("{raftctl_dir: var/lib}", "orders -> db2 -> raftctl_dir: must be an absolute path, not 'var/lib'"),
        ("{ansible_connection: winrm}", "orders -> db2 -> ansible_connection: must be ssh or local"),
        ("{ansible_port: ssh}", "orders -> db2 -> ansible_port: must be a whole number, not 'ssh'"),
        ("{ansible_host: 'a b'}", "orders -> db2 -> ansible_host: must be an IP address or a host name, not 'a b'"),
        ("{ansible_host: '{{ ip }}'}", "orders -> db2 -> ansible_host: is a template, which raftctl does not evaluate"),
        ("{ansible_host: !vault abc}", "orders -> db2 -> ansible_host: is encrypted with Ansible Vault"),
        ("{ansible_host: db1}", "orders -> db2 -> raftctl_raft_port: db1:8007 is taken by db1's raftctl_raft_port"),
        ("{raftctl_raft_port: 8008}", "orders -> db2 -> raftctl_api_port: db2:8008 is also this host's"),
        ("[]", "all -> orders -> db2: must be a mapping (`key: value` lines), not a list"),
        ("{raftctl_zone: no}", "orders -> db2 -> raftctl_zone: must be text of at most 255 characters, not false"),
    ],
)
def test_faults_at_a_host(db2: str, message: str) -> None:
    assert message in str(refusal(orders(db2=db2)))


def test_a_member_of_a_group_of_two_never_gives_up() -> None:
    """It could not go on alone any more."""
    group = "{engine: group, group: {unreachable_majority_timeout: 5}}"
    assert parse_inventory(orders(raftctl=group).encode())
    fault = refusal(orders(raftctl=group, db2="{raftctl_role: witness}"))
    assert "orders -> raftctl -> group -> unreachable_majority_timeout: must be 0 with two data members" in str(fault)


@pytest.mark.parametrize(
    ("raftctl", "message"),
    [
        ("{engine: galera}", "orders -> raftctl -> engine: must be semi-sync or group"),
        ("{engine: group, durability: all}", "orders -> raftctl -> durability: must be majority"),
        ("{group: {consistency: AFTER}}", "orders -> raftctl -> group: has no effect without `engine: group`"),
        ("{engine: group, group: {bootstrap_group: true}}", "bootstrap_group: would create a second group"),
        ("{engine: group, group: {consistency: after}}", "consistency: must be EVENTUAL, BEFORE_ON_PRIMARY_FAILOVER"),
        ("{engine: group, group: {member_expel_timeout: 5s}}", "member_expel_timeout: must be a whole number"),
        ("{durability: most}", "orders -> raftctl -> durability: must be majority, zone, all, async or a number"),
        ("{durability: 0}", "orders -> raftctl -> durability: must be majority, zone, all, async or a number"),
        ("{durability: yes}", "orders -> raftctl -> durability: must be majority, zone, all, async or a number"),
        ("{durability: 3}", "orders -> raftctl -> durability (3): must be at most 2, the number of data members"),
        ("{durability_policy: lax}", "orders -> raftctl -> durability_policy: must be strict or available"),
        ("{raft: {election_timeout: 1}}", "orders -> raftctl -> raft -> election_timeout: must be a duration, not 1"),
        ("{raft: {election_timeout: 1 day}}", "raft -> election_timeout: must be a duration, not '1 day'"),
        ("{raft: {election_timeout: -1s}}", "raft -> election_timeout: must be a duration, not '-1s'"),
        ("{raft: {election_timeout: 1ms}}", "raft -> election_timeout: must be at least 50ms, not 1ms"),
        (
            "{raft: {heartbeat_interval: 2s}}",
            "orders -> raftctl -> raft: heartbeat_interval (2s) must be below election_timeout (1s)",
        ),
        (
            "{raft: {heartbeat_interval: 100ms, election_timeout: 100ms}}",
            "heartbeat_interval (100ms) must be below election_timeout (100ms)",
        ),
        ("{raft: {log_batch_size: 0}}", "raft -> log_batch_size: must be 1 to 10000, not 0"),
        ("{raft: fast}", "orders -> raftctl -> raft: must be a mapping"),
        ("{failover: {automatic: on-demand}}", "failover -> automatic: must be true or false, not 'on-demand'"),
        ("{failover: {delay: 1s}}", "orders -> raftctl -> failover -> delay: is not a setting"),
        ("{hooks: {after_promote: run me}}", "hooks -> after_promote: must be an absolute path, not 'run me'"),
        ("{mysql: {password: x}}", "orders -> raftctl -> mysql -> password: is not a setting"),
        ("3", "orders -> raftctl: must be a mapping (`key: value` lines), not 3"),
    ],
)
def test_faults_in_the_settings(raftctl: str, message: str) -> None:
    assert message in str(refusal(orders(raftctl=raftctl)))


@pytest.mark.parametrize(
    ("text", "hint"),
    [
        (orders(raftctl="{durabilty: all}"), "did you mean durability?"),
        (orders(db2="{raftctl_prioritty: 1}"), "did you mean raftctl_priority?"),
        (orders(raftctl="{raft: {election_timeout: 5}}"), "write 100ms, 1s, 2m or 1h"),
        (orders(raftctl="{monitoring: {x: 1}}"), "valid names: enabled"),
        (orders(db2="{raftctl_role: x}"), "correct it: docs/reference/settings.md explains all settings"),
        ("orders: {host: {db1: }}", "did you mean hosts? (variables go under vars)"),
    ],
)
def test_hints(text: str, hint: str) -> None:
    assert refusal(text).hint == hint


def test_an_error_names_the_group_that_defines_the_value() -> None:
    text = "east: {vars: {raftctl_role: x}, hosts: {db1: }}\norders: {vars: {raftctl: }, children: {east: }}"
    assert str(refusal(text)) == "east -> vars -> raftctl_role: must be data, witness or async"


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("", "inventory.yaml is empty"),
        ("# nothing\n", "inventory.yaml is empty"),
        ("just words", "the inventory: must be a mapping"),
        ("[orders]\ndb1\n", "inventory.yaml: line 2"),  # an INI inventory
        ("a: b: c", "inventory.yaml: line 1, column 5: mapping values are not allowed here"),
        (
            "a: 1\n---\nb: 2",
            "inventory.yaml: line 2, column 1: expected a single document in the stream, but found another document",
        ),
        ("orders: {}\nweb: {}\norders: {}", "line 3, column 1: the key 'orders' is defined twice"),
        ("o: {vars: {raftctl: {durability: all, durability: async}}}", "the key 'durability' is defined twice"),
        ("? [a]\n: b", "a key must be text"),
        ("a: !!python/object/apply:os.system ['true']", "line 1, column 4: found the unknown tag"),
        ("a: *b", "found undefined alias 'b'"),
        ("&a [*a]", "found an alias inside of its own anchor"),
        ("all: {children: &c {orders: {children: *c}}}", "found an alias inside of its own anchor"),
        ("a: {children: {b: }}\nb: {children: {a: }}", "a group cannot contain itself"),
        ("a: {children: {all: }}", "a group cannot contain itself"),
        ("o: {hosts: {'db[1:99999999]': }}", "expands to more than 100,000 hosts"),
        ("o: {hosts: {'d[0:999]b[0:999]': }}", "expands to more than 100,000 hosts"),
        ("o: {hosts: {'db[3:1]': }}", "the end of the range is before its start"),
        ("o: {hosts: {'db[1:b]': }}", "contains an invalid range"),
        ("o: {hosts: {'db[1:9:0]': }}", "contains an invalid range"),
        ("o: {hosts: {'db[01:100]': }}", "must have the same number of digits"),
        ("o: {hosts: [db1, db2]}", "o -> hosts: must be a mapping"),
        ("o: {hosts: {db1: }}", "contains no cluster: no group has `raftctl:` in its vars"),
        ("o: {vars: {raftctl: }}", "o: has no hosts"),
        ("o: {vars: {raftctl: }, hosts: {'db 1': }}", "o -> db 1: a host name must be an IP address, or up to 253"),
        ("'a/b': {vars: {raftctl: }, hosts: {db1: }}", "a/b: a cluster name must have 1 to 64 characters: letters"),
        ("o: {vars: {raftctl: }, hosts: {w1: {raftctl_role: witness}}}", "o: has no host with raftctl_role data"),
        ("o: {vars: {raftctl: }, hosts: db1..example.com}", "a host name must be"),
        ("{a: {vars: {raftctl: }, hosts: d}, b: {vars: {raftctl: }, hosts: d}}", "b -> d: is also a member of a"),
        (
            "all: {vars: {ansible_host: h}}\na: {vars: {raftctl: }, hosts: x}\nb: {vars: {raftctl: }, hosts: y}",
            "b -> y -> raftctl_raft_port: h:8007 is taken by x's raftctl_raft_port",
        ),
        (
            "o: {vars: {raftctl: , ansible_connection: local}, hosts: 'd[1:3]'}",
            "o -> d2 -> raftctl_dir: /var/lib/raftctl is taken by d1's raftctl_dir",
        ),
        (
            "o: {vars: {raftctl: }, hosts: {d1: {ansible_host: 127.0.0.1, ansible_port: 2222}, d2: , d3: }}",
            "o -> d1: the other members cannot reach it at 127.0.0.1",
        ),
        ("x: !!int 0x_", "found an invalid value"),
        ("x: !!int " + "9" * 5000, "found an invalid value"),
        ("[" * 5000, "is nested too deeply"),
        (b"o: {vars: {raftctl: , raftctl_zone: Z\xfcrich}, hosts: d}", "zone: has bytes that are not UTF-8 text"),
        (b"a: \x00", "contains a character that YAML does not allow"),
        pytest.param(b"#" * 17_000_000, "is larger than 16 MiB", id="large"),
    ],
)
def test_faults_of_the_file(text: str | bytes, message: str) -> None:
    assert message in str(refusal(text))


def test_a_deep_chain_of_groups_is_refused() -> None:
    chain = "\n".join(f"g{n}: {{children: {{g{n + 1}: }}}}" for n in range(2000))
    assert "nested more than 50 deep" in str(refusal(chain))


def test_nested_aliases_do_not_take_exponential_time() -> None:
    levels = ["a0: &a0 {hosts: db1}"]
    levels += [f"a{n}: &a{n} {{children: {{x{n}: *a{n - 1}, y{n}: *a{n - 1}}}}}" for n in range(1, 25)]
    assert "contains no cluster" in str(refusal("\n".join(levels[:18])))
    assert "with its aliases written out" in str(refusal("\n".join(levels)))


def test_an_unreadable_file_is_a_usage_error(tmp_path: Path) -> None:
    with pytest.raises(UsageError, match=f"cannot read {tmp_path}/none: No such file or directory"):
        load_inventory(tmp_path / "none")


def test_a_cluster_is_chosen_by_name_when_there_are_several() -> None:
    inventory = parse_inventory(b"{a: {vars: {raftctl: }, hosts: x}, b: {vars: {raftctl: }, hosts: y}}")
    assert inventory.cluster("b").name == "b"
    with pytest.raises(UsageError, match="contains several clusters: a, b") as caught:
        inventory.cluster()
    assert caught.value.hint.endswith(" -c a")
    with pytest.raises(UsageError, match="has no cluster c"):
        inventory.cluster("c")
    with pytest.raises(UsageError, match="has no host z in cluster a"):
        inventory.cluster("a").host("z")


# --- any content loads or raises UsageError ---

_words = st.sampled_from(
    """all orders children hosts vars raftctl raft mysql failover engine durability db1 db[1:3] db[ w1 1s 100ms
    data witness raftctl_role raftctl_zone raftctl_dir raftctl_raft_port raftctl_ raftctlx ansible_host
    ansible_connection local election_timeout heartbeat_interval hooks""".split()  # noqa: SIM905
)
_scalars = st.none() | st.booleans() | st.integers() | st.floats() | st.text() | _words | st.dates()
_trees = st.recursive(
    _scalars,
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(_words | st.text() | st.integers(), inner, max_size=4),
    max_leaves=25,
)


def test_only_a_new_cluster_needs_an_odd_number_of_voters() -> None:
    cluster = parse_inventory(b"o: {vars: {raftctl: }, hosts: 'db[1:4]'}").cluster()
    with pytest.raises(UsageError, match="o: has 4 voters, which is no safer than 3: both sizes tolerate 1 failure"):
        require_odd_number(cluster)


# No deadlines: the machine may be busy.
_untimed = settings(max_examples=150, suppress_health_check=[HealthCheck.too_slow])


def _attempt(data: bytes) -> None:
    try:
        inventory = parse_inventory(data)
    except UsageError:
        return
    for cluster in inventory.clusters.values():
        assert set(cluster.members()) == {host.name for host in cluster.hosts}


@_untimed
@given(_trees)
def test_any_document_loads_or_is_a_usage_error(document: Any) -> None:
    _attempt(yaml.safe_dump(document, allow_unicode=True).encode())


@_untimed
@given(
    raftctl=_trees,
    hosts=st.dictionaries(_words | st.text(), _trees, max_size=4),
    variables=st.dictionaries(_words, _trees, max_size=4),
)
def test_any_cluster_loads_or_is_a_usage_error(raftctl: Any, hosts: Any, variables: Any) -> None:
    document = {"orders": {"vars": {**variables, "raftctl": raftctl}, "hosts": hosts}}
    _attempt(yaml.safe_dump(document, allow_unicode=True).encode())


@_untimed
@given(st.binary(max_size=200) | st.text(alphabet="ab:-[]{}!&*?|>'\"#%@` \n\t0.,<=~", max_size=120).map(str.encode))
def test_any_bytes_load_or_are_a_usage_error(data: bytes) -> None:
    _attempt(data)
