"""The choice of the first primary: it never lacks a transaction of another member."""

from __future__ import annotations

import itertools

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftctl.bootstrap.primary import FirstPrimary, PrimaryRefusal, choose_primary, read_sources_last
from raftctl.cluster.gtid import GTIDSet
from raftctl.errors import RefusedError
from raftctl.inventory.load import parse_inventory
from raftctl.mysql.observe.server_facts import ReplicationChannel, ServerFacts, UserTables

A, B = "aaaaaaaa-aaaa-aaaa-aaaa-aaaaaaaaaaaa", "bbbbbbbb-bbbb-bbbb-bbbb-bbbbbbbbbbbb"

HOSTS = (
    parse_inventory(b"""
orders:
  vars: {raftctl: }
  hosts:
    db3: {raftctl_priority: 5}
    db1: {raftctl_priority: 5}
    db2: {}
    ro1: {raftctl_role: async, raftctl_priority: 99}
    w1: {raftctl_role: witness}
""")
    .cluster()
    .hosts
)


def server(
    executed: str = "",
    *,
    purged: str = "",
    follows: str = "",
    read_only: bool = True,
    tables: int | None = 0,
    uncopyable: tuple[str, ...] = (),
    unused: bool = False,
    uuid: str = "u",
) -> ServerFacts:
    return ServerFacts(
        version="8.4.3",
        server_uuid=uuid,
        variables={"read_only": "ON" if read_only else "OFF"},
        dynamic=frozenset(),
        plugins=frozenset(),
        gtid_executed=GTIDSet.parse(executed),
        gtid_purged=GTIDSet.parse(purged),
        tables=None if tables is None else UserTables(tables, uncopyable, uncopyable),
        tls=True,
        channels=(ReplicationChannel("", follows, 3306),) if follows else (),
        unused=unused,
    )


def choose(**servers: ServerFacts) -> FirstPrimary:
    return choose_primary(HOSTS, {name: servers.get(name, server()) for name in ("db1", "db2", "db3", "ro1")})


def refusal(**servers: ServerFacts) -> RefusedError:
    with pytest.raises(RefusedError) as caught:
        choose(**servers)
    assert caught.value.hint
    return caught.value


DATA = f"{A}:1-9"
REPLICA, LAGGING, COPY = server(DATA, follows="db2"), server(f"{A}:1-5", follows="db2"), server(DATA)

CHOICES: dict[str, tuple[dict[str, ServerFacts], FirstPrimary]] = {
    "without data, the priority decides, then the name": (
        {},
        FirstPrimary("db1", "no member has any data", has_data=False),
    ),
    "raftctl's own account cannot see tables": (
        {"db2": server(tables=None)},
        FirstPrimary("db1", "no member has any data", has_data=False),
    ),
    "the only member with data, despite its priority": (
        {"db2": server(DATA, tables=4, read_only=False)},
        FirstPrimary("db2", "the only member with data", seeds=("db3", "db1", "ro1")),
    ),
    "an existing primary with its replicas": (
        {"db1": REPLICA, "db2": server(DATA, read_only=False), "db3": REPLICA, "ro1": REPLICA},
        FirstPrimary("db2", "it has all transactions and accepts writes"),
    ),
    "of equal read-only members, the one without a source": (
        {"db1": REPLICA, "db2": server(DATA), "db3": REPLICA},
        FirstPrimary("db2", "it has all transactions", seeds=("ro1",)),
    ),
    # an interruption just before the first log entry leaves copied data and a read-only primary
    "of equal members without a source, the original and not a copy": (
        {"db1": COPY, "db2": server(DATA, uuid=A), "db3": COPY},
        FirstPrimary("db2", "it has all transactions", seeds=("ro1",)),
    ),
    "lagging replicas catch up without a copy": (
        {"db1": LAGGING, "db2": server(DATA), "db3": LAGGING},
        FirstPrimary("db2", "it has all transactions of the others", seeds=("ro1",)),
    ),
    "a replica that lacks purged transactions gets a copy": (
        {"db1": LAGGING, "db2": server(DATA, purged=f"{A}:1-6")},
        FirstPrimary("db2", "it has all transactions of the others", seeds=("db3", "db1", "ro1")),
    ),
    "transactions from installations are ignored": (
        {"db1": server(f"{A}:1", unused=True), "db2": server(f"{B}:1", unused=True), "db3": server(unused=True)},
        FirstPrimary("db1", "no member has any data", resets=("db1", "db2"), has_data=False),
    ),
    "an unused server gets a copy of the data": (
        {"db1": server(f"{A}:1", unused=True), "db2": server(f"{B}:1-9")},
        FirstPrimary("db2", "the only member with data", seeds=("db3", "db1", "ro1")),
    ),
}


def test_tables_of_any_engine_are_kept_if_nobody_needs_a_copy() -> None:
    old = server(DATA, tables=3, uncopyable=("app.old",))
    assert choose(db1=REPLICA, db2=old, db3=REPLICA, ro1=REPLICA).name == "db2"


@pytest.mark.parametrize(("servers", "chosen"), CHOICES.values(), ids=CHOICES)
def test_choice(servers: dict[str, ServerFacts], chosen: FirstPrimary) -> None:
    assert choose(**servers) == chosen


WRITABLE = server(DATA, read_only=False)
REFUSALS: dict[str, tuple[dict[str, ServerFacts], PrimaryRefusal, str]] = {
    "diverged members": (
        {"db1": server(f"{DATA},{B}:1-2"), "db2": server(f"{A}:1-10")},
        PrimaryRefusal.DIVERGED,
        "db1 has 2 transactions that db2 lacks, and db2 has 1 that db1 lacks",
    ),
    "only an async member has the data": (
        {"ro1": server(DATA)},
        PrimaryRefusal.DIVERGED,
        "ro1 has transactions that no data member has",
    ),
    "two writable members": (
        {"db1": WRITABLE, "db2": WRITABLE},
        PrimaryRefusal.SEVERAL_WRITABLE,
        "have the same data and accept writes",
    ),
    "a replica that somebody wrote to, while its source accepts writes": (
        {"db1": WRITABLE, "db2": server(f"{DATA},{B}:1", follows="db1")},
        PrimaryRefusal.DIVERGED,
        "db2 has 1 transactions that db1 lacks, and db1 accepts writes",
    ),
    "rows that no copy would contain": (
        {"db2": server(DATA, tables=3, uncopyable=("app.old",))},
        PrimaryRefusal.NOT_INNODB,
        "app.old",
    ),
    "tables without GTIDs": ({"db2": server(tables=3)}, PrimaryRefusal.DATA_WITHOUT_GTIDS, "3 tables but no GTID"),
    "a source that is not a member": (
        {"db2": server(f"{A}:1", follows="elsewhere")},
        PrimaryRefusal.FOREIGN_SOURCE,
        "replicates from elsewhere:3306, which is not a member",
    ),
}


@pytest.mark.parametrize(("servers", "reason", "text"), REFUSALS.values(), ids=REFUSALS)
def test_refusal(servers: dict[str, ServerFacts], reason: PrimaryRefusal, text: str) -> None:
    error = refusal(**servers)
    assert error.reason == reason
    assert text in str(error)


@pytest.mark.parametrize("follows", ["", "db2"], ids=["a source", "one of two that follow each other"])
def test_a_primary_that_applications_write_to_is_chosen_before_its_replicas(follows: str) -> None:
    """Each server is read a little later than the one before it, and has more transactions then."""
    found = {
        "db1": server(f"{A}:1-100", read_only=False, follows=follows),
        "db2": server(f"{A}:1-105", follows="db1"),
        "db3": server(f"{A}:1-103", follows="db1"),
        "ro1": server(f"{A}:1-90", follows="db1"),
    }
    written = itertools.count(106)
    read = read_sources_last(found, lambda _: GTIDSet.parse(f"{A}:1-{next(written)}"))
    assert choose(**read).name == "db1"


_sets = st.sets(st.tuples(st.sampled_from([A, B]), st.integers(1, 4)), max_size=5)


@given(db1=_sets, db2=_sets, db3=_sets, ro1=_sets)
def test_the_first_primary_has_all_transactions(**holdings: set[tuple[str, int]]) -> None:
    texts = {name: ",".join(f"{uuid}:{n}" for uuid, n in sorted(held)) for name, held in holdings.items()}
    everything = set().union(*holdings.values())
    possible = any(holdings[name] == everything for name in ("db1", "db2", "db3"))
    servers = {name: server(text) for name, text in texts.items()}
    if not possible:
        assert refusal(**servers).reason == PrimaryRefusal.DIVERGED
        return
    chosen = choose(**servers)
    assert holdings[chosen.name] == everything
    assert chosen.name not in chosen.seeds
    assert all(not holdings[name] for name in chosen.seeds), "a copy never replaces data (nothing is purged here)"


def replica_of(uuid: str, executed: str, *, read_only: bool = True) -> ServerFacts:
    """It knows its source under a name that the inventory does not have."""
    channel = ReplicationChannel("", "vip.example.com", 3306, source_uuid=uuid)
    return msgspec.structs.replace(server(executed, read_only=read_only, uuid="r"), channels=(channel,))


SOURCE = "3e11fa47-71ca-11e1-9e33-c80aa9429562"


def test_the_source_is_recognized_by_its_uuid_although_its_replicas_accept_writes() -> None:
    replica = replica_of(SOURCE, f"{SOURCE}:1-5", read_only=False)
    first = choose(db2=server(f"{SOURCE}:1-5", read_only=False, uuid=SOURCE), db1=replica, db3=replica, ro1=replica)
    assert (first.name, first.seeds) == ("db2", ())


def test_the_errant_transactions_of_a_replica_are_named() -> None:
    errant = "4e11fa47-71ca-11e1-9e33-c80aa9429562:1"
    with pytest.raises(RefusedError, match=errant) as caught:
        choose(
            db2=server(f"{SOURCE}:1-9", read_only=False, uuid=SOURCE), db1=replica_of(SOURCE, f"{SOURCE}:1-5,{errant}")
        )
    assert caught.value.reason == PrimaryRefusal.DIVERGED


def test_accounts_from_before_the_gtids_are_copied() -> None:
    first = choose(db2=server(), **{name: server(unused=True) for name in ("db1", "db3", "ro1")})
    assert (first.name, set(first.seeds)) == ("db2", {"db1", "db3", "ro1"})


def test_a_primary_that_a_killed_bootstrap_left_read_only_stays_the_primary() -> None:
    replica = replica_of(SOURCE, f"{SOURCE}:1-5", read_only=False)
    assert choose(db2=server(f"{SOURCE}:1-5", uuid=SOURCE), db1=replica, db3=replica, ro1=replica).name == "db2"


def test_two_read_only_sources_of_each_other_are_refused() -> None:
    first = msgspec.structs.replace(replica_of("r", f"{SOURCE}:1-5"), server_uuid=SOURCE)
    with pytest.raises(RefusedError) as caught:
        choose(db1=first, db2=replica_of(SOURCE, f"{SOURCE}:1-5"))
    assert caught.value.reason == PrimaryRefusal.NONE_WRITABLE
