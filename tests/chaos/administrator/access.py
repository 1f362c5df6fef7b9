"""Change raftctl's MySQL accounts, and block ports inside the sandbox's network namespaces."""

from __future__ import annotations

import functools
import itertools
import subprocess
from typing import Final

from raftctl.errors import MySQLError
from raftctl.mysql.connection.client import Connection
from tests.chaos.administrator.scene import Kind, Refused, Scene
from tests.chaos.administrator.statements import UNLOGGED

# The names that `SELECT user FROM mysql.user` shows a DBA, as patterns of REGEXP.
ACCOUNTS: Final = {
    "controller": "^raftctl$",
    "replication": "^raftctl_repl_",
    "fence": "^raftctl_fence$",
    "read": "^raftctl_read$",
}
CHANGES: Final = {
    "drop": "DROP USER {account}",
    "rename": "RENAME USER {account} TO '{user}'@'127.0.0.2'",
    "lock": "ALTER USER {account} ACCOUNT LOCK",
    "expire": "ALTER USER {account} PASSWORD EXPIRE",
    "password": "ALTER USER {account} IDENTIFIED BY 'Of-a-test-1'",
    "revoke-all": "REVOKE ALL PRIVILEGES, GRANT OPTION FROM {account}",
    "revoke-one": "REVOKE {privilege} ON *.* FROM {account}",
    "limit-connections": "ALTER USER {account} WITH MAX_USER_CONNECTIONS 1 MAX_CONNECTIONS_PER_HOUR 1",
    "limit-queries": "ALTER USER {account} WITH MAX_QUERIES_PER_HOUR 1",
    "require-x509": "ALTER USER {account} REQUIRE X509",
}
PORTS: Final = ("mysql", "raft", "api")
_NO_LIMITS: Final = "WITH MAX_USER_CONNECTIONS 0 MAX_CONNECTIONS_PER_HOUR 0 MAX_QUERIES_PER_HOUR 0"


def account_kinds() -> list[Kind]:
    return [
        Kind(f"account:{account}:{change}", functools.partial(_change_accounts, account, change), lasting=True)
        for account, change in itertools.product(ACCOUNTS, CHANGES)
    ]


def _change_accounts(which: str, change: str, scene: Scene) -> None:
    """On the primary alone, the change is replicated half of the time."""
    is_logged = scene.targets == [scene.primary] and scene.draws("logged").random() < 0.5
    for member in scene.targets:
        try:
            with scene.root(member) as conn:
                conn.execute("SET print_identified_with_as_hex = ON")
                if not is_logged:
                    conn.execute(UNLOGGED)
                for user, host in _drawn_accounts(scene, conn, which):
                    _change_account(scene, conn, member, user, host, change, is_logged=is_logged)
        except MySQLError as error:
            scene.say(f"{member}: {error}")
    if not scene.can_undo:
        raise Refused("MySQL accepted no statement")


def _drawn_accounts(scene: Scene, conn: Connection, which: str) -> list[tuple[str, str]]:
    """Return all accounts of this kind, or half of the time those of one user."""
    rows = conn.query(f"SELECT user u, host h FROM mysql.user WHERE user REGEXP '{ACCOUNTS[which]}' ORDER BY 1, 2")
    draws, users = scene.draws("account"), sorted({row["u"] for row in rows})
    if users and draws.random() < 0.5:
        users = [draws.choice(users)]
    return [(row["u"], row["h"]) for row in rows if row["u"] in users]


def _change_account(
    scene: Scene, conn: Connection, member: str, user: str, host: str, change: str, *, is_logged: bool
) -> None:
    account = f"'{user}'@'{host}'"
    definition = conn.scalar(f"SHOW CREATE USER {account}")
    grants = [next(iter(row.values())) for row in conn.query(f"SHOW GRANTS FOR {account}")]
    held = [grant.removeprefix("GRANT ").partition(" ON ")[0] for grant in grants if " ON *.* " in grant]
    privilege = scene.draws("privilege").choice(",".join(held).split(",")).strip()
    statement = CHANGES[change].format(account=account, user=user, privilege=privilege)
    scene.write(conn, statement)
    scene.say(f"{member}: {statement}" + ("" if is_logged else "  (sql_log_bin = 0)"))
    details = definition.removeprefix("CREATE USER ")
    if change != "lock":  # raftctl may have locked or unlocked it since, on purpose
        details = details.replace(" ACCOUNT UNLOCK", "").replace(" ACCOUNT LOCK", "")
    back = [f"CREATE USER IF NOT EXISTS {details}", f"ALTER USER {details}", f"ALTER USER {account} {_NO_LIMITS}"]
    for name in scene.members if is_logged else [member]:
        scene.to_undo(functools.partial(_restore_account, scene, name, [*back, *grants]))


def _restore_account(scene: Scene, member: str, statements: list[str]) -> None:
    with scene.root(member) as conn:
        conn.execute(UNLOGGED)
        for statement in statements:
            scene.write(conn, statement)


def port_kinds() -> list[Kind]:
    return [
        Kind(f"port:{port}:{verb}-{way}", functools.partial(_block, port, verb, way))
        for port, verb, way in itertools.product(PORTS, ("drop", "reject"), ("in", "out"))
    ]


def _block(port_name: str, verb: str, way: str, scene: Scene) -> None:
    """Block a port with routing rules, which need no iptables.

    A rule sees only the packets that leave a host. So "reject" refuses the client's packets at the client, which gets
    an error at once, and "drop" loses the server's answers at the server."""
    layout = scene.stage.sandbox.layout
    for member in scene.targets:
        port = str(getattr(layout.member(member), f"{port_name}_port"))
        scene.say(f"{member}: {verb} {way}, port {port}")
        if (verb, way) == ("drop", "in"):  # this also hits the application and the command line
            _add_rule(scene, member, "ipproto", "tcp", "sport", port, "blackhole")
            continue
        for peer in (name for name in layout.names if name != member):
            client, server = (peer, member) if way == "in" else (member, peer)
            if verb == "reject":
                rule = ("to", layout.member(server).address, "ipproto", "tcp", "dport", port, "prohibit")
            else:
                rule = ("to", layout.member(client).address, "ipproto", "tcp", "sport", port, "blackhole")
            _add_rule(scene, client if verb == "reject" else server, *rule)


def _add_rule(scene: Scene, member: str, *rule: str) -> None:
    network = scene.stage.sandbox.layout.network()
    assert network, "rules go only into the sandbox's own namespaces"

    def ip_rule(verb: str) -> None:
        subprocess.run(("ip", "-n", network.namespace(member), "rule", verb, *rule), check=True, timeout=10)

    ip_rule("add")
    scene.to_undo(functools.partial(ip_rule, "del"))
