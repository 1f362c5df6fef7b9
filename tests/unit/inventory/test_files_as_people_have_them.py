"""A value is read as it was typed, or the error names the cause. What no cluster uses stops nothing."""

import cProfile
import json
import os
import pstats
import tracemalloc

import pytest

from raftctl.client.mysql_login import admin_secret
from raftctl.errors import UsageError
from raftctl.inventory import groups, ini_file, limits, yaml_file
from raftctl.inventory.load import load_inventory, load_with_faults
from raftctl.inventory.model import ADMIN_PASSWORD_VARIABLE, AdminLogin, FaultyCluster
from raftctl.inventory.secret_files import read_password
from raftctl.inventory.yaml_file import parse_yaml
from raftctl.text_files import LimitError

YAML = "orders:\n  vars: {raftctl: {}}\n  hosts:\n    db[1:3]:\n"
INI = "[orders]\ndb[1:3]\n[orders:vars]\nraftctl={}\n"
MEMBERS = ("db1", "db2", "db3")


@pytest.fixture
def write(tmp_path):
    """Write files into an inventory's directory, and return it."""

    def write(files):
        for name, content in files.items():
            (tmp_path / name).parent.mkdir(exist_ok=True)
            (tmp_path / name).write_bytes(content.encode() if isinstance(content, str) else content)
        return tmp_path

    return write


# --- what no cluster uses ---

KEYS = "keys:\n" + f"  - ssh-rsa {'A' * 540}\n" * 2000
ADDRESSES = "".join(f"    web{number}.example.com: {{ansible_host: 192.0.2.1}}\n" for number in range(4000))
EMOJI = {"web": {"vars": {"motd": "\N{DOLPHIN}", "filler": "x" * (1 << 20)}}}


@pytest.mark.parametrize(
    "files",
    [
        pytest.param({"hosts.yml": YAML + "web: {hosts: 'web[0001:2000]'}"}, id="range"),
        pytest.param({"hosts": INI + "[web]\nweb[00001:20000]"}, id="range in INI"),
        pytest.param({"hosts.yml": YAML, "group_vars/all": KEYS}, id="keys"),
        pytest.param({"hosts.yml": f"{YAML}web:\n  hosts:\n{ADDRESSES}#{' ' * (1 << 20)}"}, id="hosts"),
        pytest.param({"hosts.yml": YAML, "web.json": json.dumps(EMOJI, indent="\t")}, id="JSON"),
        pytest.param({"hosts.yml": YAML + "2024: {hosts: {1001: , no: }, vars: {404: 0x_}}"}, id="numbers as names"),
        pytest.param({"hosts.yml": YAML.encode() + b"all: {vars: {site: Z\xfcrich, a: 1, a: 2}}"}, id="unused values"),
    ],
)
def test_the_rest_of_an_estate_is_read(write, files):
    found = load_inventory(write(files))
    assert (found.cluster().voters, found.warnings) == (MEMBERS, ())


@pytest.mark.parametrize(
    "files",
    [
        *(
            {"hosts.yml": YAML + rest}
            for rest in (
                "web: {hosts: 'web[1:99999999]'}",
                "all: {hosts: 'web[9:1]'}",
                "web: {hosts: [web1], vars: {ansible_user: deploy}}",
                "web: {hosts: {web1: , web1: }}",
                "web: {hosts: web1}\nweb: {hosts: web2}",
                "web: {hosts: web1, vars: [a]}",
                "web: {children: {web: }}",
                "".join(f"g{number}: {{children: g{number + 1}}}\n" for number in range(60)),
            )
        ),
        *({"hosts": INI + rest} for rest in ("[web]\nweb1 motd=it's", "[web:vars]\na=1", "[web:children]\ngone")),
        {"hosts.yml": YAML + "web: {hosts: web1}", "group_vars/web": "raftctl_zone: ["},
        {"hosts.yml": YAML, "accounts.sql": "CREATE USER raftctl;"},
    ],
)
def test_a_mistake_that_no_cluster_uses_is_a_warning(write, files):
    found = load_inventory(write(files))
    assert (found.cluster().voters, len(found.warnings) > 0) == (MEMBERS, True)


@pytest.mark.parametrize(
    ("name", "text", "cause"),
    [
        ("hosts.yml", YAML + "rack: {hosts: {db1: {raftctl_zone: a}, db1: }}", "'db1' is defined twice"),
        ("hosts.yml", YAML + "all: {vars: {ansible_user: a, ansible_user: b}}", "'ansible_user' is defined twice"),
        ("hosts.yml", YAML + "orders: {hosts: db4}", "'orders' is defined twice"),
        ("hosts.yml", YAML.replace("{}", "{backup: {}, backup: {}}"), "'backup' is defined twice"),
        ("hosts", INI + "[rack]\ndb2 motd=it's", "line 6"),
        ("hosts", INI + "[ordres:vars]\nraftctl_zone=a", "there is no group ordres"),
        ("hosts", INI + "[east:children]\nordres", "there is no group ordres"),
        ("hosts.yml", YAML.replace("1:3", "1:2000"), "at most 200"),
    ],
)
def test_a_mistake_that_a_cluster_uses_is_its_error(write, name, text, cause):
    with pytest.raises(UsageError, match=cause):
        load_with_faults(write({name: text})).cluster("orders")


# --- as typed ---

FORMS = {
    "hosts.yml": "orders: {vars: {raftctl: {mysqld: {v: VALUE}}}, hosts: {db1: {raftctl_zone: VALUE}}}",
    "template.yml": "orders: {vars: {raftctl: {mysqld: {v: '{{ a }}'}}, a: VALUE, raftctl_zone: '{{ a }}'}, hosts: d}",
    "hosts.ini": "[orders]\ndb1 raftctl_zone=VALUE\n[orders:vars]\nraftctl={'mysqld': {'v': VALUE}}",
    "vars.ini": "[orders]\ndb1\n[orders:vars]\nraftctl_zone=VALUE\nraftctl={mysqld: {v: VALUE}}",
}


@pytest.mark.parametrize("form", FORMS)
@pytest.mark.parametrize("value", ["1.1", "1.10", "01", "010", "+10:00", "-3:30", "1e3", "0x1F", "+1", "1_2", "-0"])
def test_a_value_is_read_as_typed(write, form, value):
    cluster = load_inventory(write({form: FORMS[form].replace("VALUE", value)})).cluster()
    assert (cluster.hosts[0].zone, cluster.settings.mysqld) == (value, {"v": value})


def test_numbers_stay_numbers_where_one_is_needed(write):
    variables = "raftctl_priority: +1_000, ansible_port: 0x16, raftctl: {mysqld: {max_connections: 10_000}}"
    cluster = load_inventory(write({"hosts.yml": YAML.replace("raftctl: {}", variables)})).cluster()
    assert (cluster.hosts[0].priority, cluster.hosts[0].ssh.port) == (1000, 22)
    assert cluster.settings.mysqld == {"max_connections": "10000"}


def test_a_file_that_raftctl_wrote_keeps_its_numbers():
    assert parse_yaml(b"[1.0e-05, 0.50, '01']", name="", is_generated=True) == [0.00001, 0.5, "01"]


# --- encodings ---

ZURICH = {
    "hosts": f"; Zürich\n{INI}raftctl_zone=Zürich",
    "hosts.yml": YAML.replace("{raf", "{raftctl_zone: Zürich, raf"),
}


@pytest.mark.parametrize("name", ZURICH)
def test_a_zone_is_read_or_its_encoding_is_named(write, name):
    text = ZURICH[name].replace("\n", "\r\n")
    for data in (text.encode(), *(f"\ufeff{text}".encode(one) for one in ("utf-8", "utf-16-le", "utf-16-be"))):
        assert load_inventory(write({name: data})).cluster().hosts[0].zone == "Zürich"
    with pytest.raises(UsageError, match="raftctl_zone: has bytes that are not UTF-8"):
        load_inventory(write({name: text.encode("cp1252")}))


def test_the_dbas_password_is_the_same_from_every_editor(write, monkeypatch):
    def read(data):
        (path := write({"password": data}) / "password").chmod(0o600)
        return admin_secret(AdminLogin(password_file=str(path))).reveal()

    monkeypatch.delenv(ADMIN_PASSWORD_VARIABLE, raising=False)
    for encoding in ("utf-8", "utf-8-sig", "utf-16"):
        assert {read(f" pä ss{end}".encode(encoding)) for end in ("", "\n", "\r\n", "\n  \n")} == {" pä ss"}
    with pytest.raises(UsageError, match="not UTF-8"):
        read("pä".encode("cp1252"))
    monkeypatch.setenv(ADMIN_PASSWORD_VARIABLE, os.fsdecode(b"p\xe4"))
    with pytest.raises(UsageError, match="not UTF-8"):
        read(b"")


# --- limits ---


def test_a_dump_is_refused_without_being_read(write):
    directory = write({"hosts.yml": YAML, "dump.sql": "-- raftctl\n"})
    os.truncate(directory / "dump.sql", 480 << 20)
    tracemalloc.start()
    try:
        found = load_inventory(directory)
        with pytest.raises(LimitError, match=r"dump\.sql"):
            load_inventory(directory / "dump.sql")
        assert tracemalloc.get_traced_memory()[1] < 4 * limits.FILE_BYTES_MAX
    finally:
        tracemalloc.stop()
    assert found.cluster().voters == MEMBERS
    assert ["dump.sql is larger than 16 MiB" in warning for warning in found.warnings] == [True]


def levels(first, following, count):
    return f"x-0: &a0 {first}\n" + "".join(
        f"x-{number + 1}: &a{number + 1} {following.replace('@', f'*a{number}')}\n" for number in range(count)
    )


@pytest.mark.parametrize(
    "text",
    [
        pytest.param(levels("[a]", "[@, @, @, @]", 30), id="lists"),
        pytest.param(levels("{a: 1}", "{<<: [@, @, @, @]}", 30), id="merge keys"),
        pytest.param(levels("x" * 100_000, "[@, @, @, @]", 6), id="a long text"),
        pytest.param(levels("[a]", "[@]", 200), id="depth by aliases"),
        pytest.param("x-: " + "[" * 1_000_000, id="depth"),
    ],
)
def test_what_multiplies_is_refused(write, text):
    with pytest.raises(LimitError, match=r"hosts\.yml: line"):
        load_inventory(write({"hosts.yml": YAML + text}))


def test_templates_do_not_multiply(write):
    variables = f"a: {'x' * 100_000}\nraftctl_zone: '{'{{ a }}' * 200}'"
    with pytest.raises(UsageError, match="raftctl_zone: is a template"):
        load_inventory(write({"hosts.yml": YAML, "group_vars/all": variables}))


@pytest.mark.parametrize(
    ("module", "limit", "count", "files"),
    [
        (yaml_file, "VALUES_MAX", 11, {"hosts.yml": YAML}),
        (ini_file, "VALUES_MAX", 5, {"hosts.ini": INI}),
        (groups, "ENTRIES_MAX", 13, {"hosts.ini": INI + "[a]\nw[1:5]\n[b]\nw[1:5]"}),
    ],
)
def test_a_limit_itself_is_allowed(write, monkeypatch, module, limit, count, files):
    monkeypatch.setattr(module, limit, count)
    assert load_inventory(write(files)).cluster().voters == MEMBERS
    monkeypatch.setattr(module, limit, count - 1)
    with pytest.raises(LimitError):
        load_inventory(write(files))


OTHERS = {
    "witnesses": "{vars: {raftctl: }, hosts: {'c@-db[1:2]': , c@-w: {ansible_host: w, raftctl_role: witness}}}",
    "one VIP": "{vars: {raftctl: {vip: {address: 192.0.2.9/24}}}, hosts: c@-db}",
    "lists of hosts": "{vars: {raftctl: }, hosts: [c@-db]}",
    "bad ranges": "{vars: {raftctl: {a: 1}}, hosts: c@-db}\nweb@: {hosts: 'web@-[2:1]'}",
}


@pytest.mark.parametrize("mistake", OTHERS)
def test_work_grows_linearly_with_the_mistakes_of_other_clusters(write, mistake):
    def calls(count):
        text = YAML + "".join(f"c@: {OTHERS[mistake]}\n".replace("@", str(number)) for number in range(count))
        directory = write({"hosts.yml": text})
        with cProfile.Profile() as profile:
            found = load_with_faults(directory)
        assert [name for name, one in found.clusters.items() if not isinstance(one, FaultyCluster)] == ["orders"]
        return pstats.Stats(profile).total_calls

    calls(2)  # fills the caches
    assert calls(60) < 4 * calls(15)


def test_a_repositorys_password_may_have_the_replacement_character_itself(tmp_path):
    path = tmp_path / "password"
    path.touch(mode=0o600)
    path.write_text("a\ufffdb\n", encoding="utf-8")
    assert read_password(str(path), "the password").reveal() == "a\ufffdb"
