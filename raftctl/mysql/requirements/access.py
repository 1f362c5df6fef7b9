"""Rows on how raftctl and the other members reach a server: network, TLS and accounts."""

from __future__ import annotations

import contextlib
import ipaddress
from typing import Final

from raftctl.advice import Advice, Verbatim
from raftctl.cluster.authorities import conflict
from raftctl.cluster.state import Engine, MemberRole
from raftctl.mysql.requirements.row import REFUSE, REPAIR, RUN_BOOTSTRAP, WARN, Others, Section, Seen, Server

ROWS: Final = Section("Network, TLS and accounts")
LOOPBACK: Final = frozenset({"127.0.0.1", "::1", "localhost"})

_EVERY_ADDRESS: Final = frozenset({"*", "::", "0.0.0.0"})  # noqa: S104
_LOGIN_DELAY_MS_MAX: Final = 2000
_CONNECT_ERRORS_MIN: Final = 100  # MySQL's default
_DIGEST_ROUNDS_MAX: Final = 100_000
_USERS_NAMED: Final = 5


def is_loopback_only(bind_address: str) -> bool:
    """Whether only the host itself can reach a mysqld with this `bind_address`."""
    return all(address.strip() in LOOPBACK for address in bind_address.split(","))


def _is_ip_address(text: str) -> bool:
    try:
        ipaddress.ip_address(text)
    except ValueError:
        return False
    return True


@ROWS.row(
    "grant-tables",
    REFUSE,
    "privileges",
    violated_if="mysqld runs with `skip_grant_tables`",
    why="raftctl can neither create nor lock accounts",
    fix="remove `skip_grant_tables` and restart mysqld",
)
def _grant_tables(server: Server, _: Others) -> str | None:
    return None if server.facts.has_grant_tables else "mysqld runs with skip_grant_tables"


@ROWS.row(
    "networking",
    REFUSE,
    "network",
    violated_if="`skip_networking` is ON",
    why="other members cannot reach it",
    fix="remove `skip_networking` and restart mysqld",
)
def _networking(server: Server, _: Others) -> str | None:
    is_off = server.is_on("skip_networking") and server.facts.has_grant_tables  # skip_grant_tables implies it
    return "mysqld does not listen on the network (skip_networking)" if is_off else None


@ROWS.row(
    "port",
    REFUSE,
    "network",
    violated_if="`port` differs from the inventory",
    why="other members would connect to the wrong port",
    fix="set raftctl_mysql_port, or raftctl_mysql_socket if it is another mysqld",
)
def _port(server: Server, _: Others) -> str | None:
    port = server.value("port")
    if port == str(server.port) or server.is_on("skip_networking"):
        return None
    return f"the mysqld at {server.value('socket')} listens on port {port}, the inventory says {server.port}"


@ROWS.row(
    "loopback-only",
    REPAIR,
    "network",
    violated_if="`bind_address` has only loopback addresses",
    why="other members cannot reach it",
    fix=f"{RUN_BOOTSTRAP}, or add the member's address to `bind_address` and restart mysqld",
)
def _loopback_only(server: Server, _: Others) -> str | None:
    bound = server.value("bind_address", "*")
    return f"mysqld listens only on {bound}" if is_loopback_only(bound) and server.address not in LOOPBACK else None


@ROWS.row(
    "bound-address",
    WARN,
    "network",
    violated_if="before bootstrap, `bind_address` lists addresses, but not the member's",
    why="other members reach it only if NAT forwards their connections",
    fix="add the address to `bind_address`, or set raftctl_address in the inventory",
)
def _bound_address(server: Server, _: Others) -> str | None:
    text = server.value("bind_address", "*")
    bound = {address.strip() for address in text.split(",")}
    if server.is_set_up or is_loopback_only(text) or bound & {server.address, *_EVERY_ADDRESS}:
        return None
    is_comparable = all(map(_is_ip_address, (server.address, *bound)))
    return f"mysqld listens on {text}, but the member's address is {server.address}" if is_comparable else None


@ROWS.row(
    "ipv6-address",
    REFUSE,
    "network",
    violated_if="the member's address is an IPv6 address, not a name",
    why="CLONE cannot name such a donor, so no member could be seeded or rebuilt from it",
    fix="set raftctl_address to a host name that resolves to this address",
)
def _ipv6_address(server: Server, _: Others) -> str | None:
    return f"the member's address is {server.address}" if ":" in server.address else None


@ROWS.row(
    "proxy-protocol",
    REFUSE,
    "network",
    compares=True,
    violated_if="Percona Server's `proxy_protocol_networks` includes another member",
    why="mysqld expects a PROXY header from that member, which a replica does not send",
    fix="list only the proxies in `proxy_protocol_networks`",
)
def _proxy_protocol(server: Server, others: Others) -> str | None:
    networks = server.value("proxy_protocol_networks")
    for other in others.servers:
        for network in networks.replace(",", " ").split():
            with contextlib.suppress(ValueError):  # a host name cannot be compared
                if network == "*" or ipaddress.ip_address(other.address) in ipaddress.ip_network(network, strict=False):
                    return f"proxy_protocol_networks is {networks}, which includes {other.name}"
    return None


@ROWS.row(
    "tls",
    REFUSE,
    "network",
    violated_if="mysqld has no certificate, or offers neither TLSv1.2 nor TLSv1.3",
    why="replication and CLONE send passwords and data only over TLS",
    fix="remove `skip_ssl`, `ssl = 0` or an empty `tls_version`, and restart mysqld. Unless `auto_generate_certs` is "
    "OFF, it then creates certificates. If `ssl_cert` is set, see mysqld's error log",
)
def _tls(server: Server, _: Others) -> str | None:
    return None if server.facts.tls else "mysqld offers no TLS"


@ROWS.row(
    "certificate",
    REFUSE,
    "network",
    violated_if="mysqld's certificate has expired, or `ssl_ca` lacks its issuer",
    why="replicas send their password only to a server that they can verify",
    fix=Advice("renew it or add its issuer to the `ssl_ca` file, then run ", Verbatim("ALTER INSTANCE RELOAD TLS")),
)
def _certificate(server: Server, _: Others) -> str | None:
    if server.facts.verifiable or not server.facts.tls:
        return None
    return "replicas cannot verify mysqld's certificate (it has expired, or ssl_ca lacks its issuer)"


def _conflicting_authority(server: Server, others: Others) -> str | None:
    for other in others.servers:
        if server.role is other.role is MemberRole.DATA and conflict(server.facts.certificate, other.facts.certificate):
            return f"mysqld's CA differs from {other.name}'s, but has the same name"
    return None


def _joins_verifying_group(server: Server, others: Others) -> bool:
    """Members read `group_replication_ssl_mode` when they join, and keep that mode while they run."""
    is_new = not server.is_set_up and server.facts.group is None
    return is_new and any(
        other.facts.group is not None
        and other.value("group_replication_communication_stack") == "MYSQL"
        and other.value("group_replication_ssl_mode") == "VERIFY_CA"
        for other in others.servers
    )


@ROWS.row(
    "group-verification",
    WARN,
    "network",
    engine=Engine.GROUP,
    compares=True,
    violated_if="two data members have different CAs with the same name, as MySQL generates them",
    why="MySQL cannot tell such CAs apart, so the group encrypts its connections but does not verify its members",
    fix=Advice(
        "give all members certificates from one CA (`ssl_ca`, `ssl_cert`, `ssl_key`), and run ",
        Verbatim("ALTER INSTANCE RELOAD TLS"),
        " on each. Then restart mysqld on one member at a time",
    ),
)
def _group_verification(server: Server, others: Others) -> str | None:
    return None if _joins_verifying_group(server, others) else _conflicting_authority(server, others)


@ROWS.row(
    "certificate-for-group",
    REFUSE,
    "network",
    engine=Engine.GROUP,
    compares=True,
    violated_if="a new member has such a CA, and the running group verifies its members",
    why="MySQL cannot tell such CAs apart, so the running group would reject this member",
    fix=Advice(
        "give it a certificate from that member's CA, and run ",
        Verbatim("ALTER INSTANCE RELOAD TLS"),
        ". If MySQL generated the certificates, copy ca.pem, server-cert.pem and server-key.pem from that member's "
        "data directory",
    ),
)
def _certificate_for_group(server: Server, others: Others) -> str | None:
    return _conflicting_authority(server, others) if _joins_verifying_group(server, others) else None


def _tls_versions(server: Server) -> set[str]:
    return {version.strip().lower() for version in server.value("tls_version", "TLSv1.2,TLSv1.3").split(",")}


@ROWS.row(
    "common-tls-version",
    REFUSE,
    "network",
    compares=True,
    violated_if="`tls_version` has no value in common with another member's",
    why="CLONE cannot connect between the two",
    fix=Advice("allow the same `tls_version` on all members, then run ", Verbatim("ALTER INSTANCE RELOAD TLS")),
)
def _common_tls_version(server: Server, others: Others) -> str | None:
    for other in others.servers:
        if server.facts.tls and other.facts.tls and not _tls_versions(server) & _tls_versions(other):
            return f"tls_version is {server.value('tls_version')}, but {other.value('tls_version')} on {other.name}"
    return None


@ROWS.row(
    "admin-address",
    WARN,
    "network",
    violated_if="`admin_address` is set, but not to 127.0.0.1",
    why="the controller uses the administrative port only at 127.0.0.1, when `max_connections` is reached",
    fix="set `admin_address = 127.0.0.1` and restart mysqld",
)
def _admin_address(server: Server, _: Others) -> str | None:
    address = server.value("admin_address")
    return None if address in ("", "127.0.0.1") else f"admin_address is {address}"


@ROWS.row(
    "dba-privileges",
    REFUSE,
    "privileges",
    violated_if="raftctl's account does not work yet, and the DBA's account with its active roles cannot grant all of "
    "its privileges",
    why="bootstrap cannot create raftctl's accounts",
    fix=Advice(
        "set mysql.admin_user to an account such as root. A role counts only if it is active at login: see ",
        Verbatim("SET DEFAULT ROLE"),
    ),
)
def _dba_privileges(server: Server, _: Others) -> str | None:
    missing = () if server.facts.own_account else server.facts.missing_privileges
    return f"the DBA's account cannot grant {', '.join(missing)}" if missing else None


@ROWS.row(
    "anonymous-accounts",
    REFUSE,
    "privileges",
    violated_if="an account without a user name exists for a host other than `%` or `localhost`",
    why="for logins from that host, MySQL prefers it to raftctl's accounts",
    fix="drop the account",
)
def _anonymous_accounts(server: Server, _: Others) -> Seen | None:
    is_local = server.address in LOOPBACK and not server.is_on("skip_name_resolve")
    allowed = {"", "%"} if is_local else {"", "%", "localhost"}
    accounts = ", ".join(f"''@{host!r}" for host in server.facts.anonymous_hosts if host not in allowed)
    return (
        Seen(f"the anonymous account {accounts} exists", Advice("run ", Verbatim(f"DROP USER {accounts}")))
        if accounts
        else None
    )


@ROWS.row(
    "mandatory-roles",
    WARN,
    "privileges",
    violated_if="a role in `mandatory_roles` has CONNECTION_ADMIN or SUPER. Only the DBA's account can see that",
    why="`offline_mode` and `read_only` spare every account with that role, so fencing must kill sessions or mysqld",
    fix="revoke the privilege from the role, or remove the role from `mandatory_roles`",
)
def _mandatory_roles(server: Server, _: Others) -> str | None:
    roles = server.facts.exempting_roles
    return f"every account has CONNECTION_ADMIN or SUPER through {', '.join(roles)}" if roles else None


@ROWS.row(
    "password-format",
    WARN,
    "privileges",
    violated_if="`caching_sha2_password_enforce_storage_format` is ON",
    why="MySQL treats a password in another format as expired, so a change of the format locks raftctl out",
    fix="turn it off. Or turn it off whenever you change the format, until `raftctl rotate passwords` has run",
)
def _password_format(server: Server, _: Others) -> str | None:
    name = "caching_sha2_password_enforce_storage_format"
    return f"{name} is ON" if server.is_on(name) else None


@ROWS.row(
    "login-delay",
    WARN,
    "settings",
    violated_if="connection control can delay a login by more than 2 s",
    why="the retries of a locked-out replica count as failed logins, so it rejoins that much later",
    fix="set the maximum connection delay to 2000 or less",
)
def _login_delay(server: Server, _: Others) -> str | None:
    for prefix in ("connection_control_", "component_connection_control."):
        delay = server.number(f"{prefix}max_connection_delay")
        if server.number(f"{prefix}failed_connections_threshold") and delay > _LOGIN_DELAY_MS_MAX:
            return f"{prefix}max_connection_delay is {delay}"
    return None


@ROWS.row(
    "host-blocking",
    WARN,
    "settings",
    violated_if="`max_connect_errors` is below 100, and the host cache is in use",
    why="a few connections that a network fault breaks can block another member until you flush the host cache",
    fix="raise `max_connect_errors`, or set `skip_name_resolve = ON`",
)
def _host_blocking(server: Server, _: Others) -> str | None:
    limit = server.number("max_connect_errors")
    is_counted = server.number("host_cache_size") and not server.is_on("skip_name_resolve")
    return f"max_connect_errors is {limit}" if is_counted and limit < _CONNECT_ERRORS_MIN else None


@ROWS.row(
    "slow-password-hash",
    WARN,
    "settings",
    violated_if="`caching_sha2_password_digest_rounds` is above 100000",
    why="the first login after a start can be too slow for fencing, which then kills mysqld",
    fix="lower it and restart mysqld, then run `raftctl rotate passwords`",
)
def _slow_password_hash(server: Server, _: Others) -> str | None:
    rounds = server.number("caching_sha2_password_digest_rounds")
    return f"caching_sha2_password_digest_rounds is {rounds}" if rounds > _DIGEST_ROUNDS_MAX else None


@ROWS.row(
    "clients-without-tls",
    WARN,
    "settings",
    violated_if="an application is connected without TLS, and its account may use `caching_sha2_password`",
    why=(
        "a client that neither uses TLS nor asks for the server's RSA key can log in only while MySQL has its password "
        "cached, so it gets error 2061 after a change of primary"
    ),
    fix=(
        "let these clients use TLS, or make sure that they ask for the key "
        "(`--get-server-public-key`; `allowPublicKeyRetrieval=true` in Connector/J)"
    ),
)
def _clients_without_tls(server: Server, _: Others) -> str | None:
    users = server.facts.users_without_tls
    more = f" and {len(users) - _USERS_NAMED} more" if len(users) > _USERS_NAMED else ""
    return f"connected without TLS: {', '.join(map(repr, users[:_USERS_NAMED]))}{more}" if users else None
