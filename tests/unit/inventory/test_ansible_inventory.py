"""Inventories in all of Ansible's formats. Where it is cheap, Ansible itself says what is right."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

from raftctl.errors import UsageError
from raftctl.hosts.ssh.route import resolve
from raftctl.inventory.load import load_inventory, load_with_faults
from raftctl.inventory.model import FaultyCluster, Inventory
from raftctl.inventory.sources import read_inventory

INI = """\
[orders]
db[1:2] ansible_user=dba ansible_become=no
db3 raftctl_role=witness

[east:children]
orders

[east:vars]
ansible_port=2222
"""
YAML = "orders:\n  vars:\n    raftctl:\n      failover: {automatic: false}\n  hosts:\n    db[1:3]:\n"


@pytest.fixture(autouse=True)
def operator(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The environment of an operator with Ansible, and with an empty configuration."""
    monkeypatch.setenv("PATH", f"{Path(sys.executable).parent}:{os.environ['PATH']}")
    for name in [name for name in os.environ if name.startswith("ANSIBLE_")]:
        monkeypatch.delenv(name)
    (tmp_path / "ansible.cfg").touch()
    monkeypatch.setenv("ANSIBLE_CONFIG", str(tmp_path / "ansible.cfg"))
    monkeypatch.setenv("ANSIBLE_HOME", str(tmp_path / ".ansible"))


def write(directory: Path, files: dict[str, str | bytes]) -> Path:
    """Write the files, and return the path of the first one."""
    for name, content in files.items():
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        (directory / name).write_bytes(content.encode() if isinstance(content, str) else content)
    return directory / next(iter(files))


def run(*command: object) -> str:
    words = list(map(str, command))
    return subprocess.run(
        words, check=True, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=120
    ).stdout


@pytest.fixture
def directory(tmp_path: Path) -> Path:
    """An inventory as many teams have it."""
    files = {
        "hosts.ini": INI,
        "group_vars/orders.yml": "raftctl: {durability_policy: available}\n",
        "host_vars/db2.yml": "ansible_host: 192.0.2.12\nraftctl_priority: 5\n",
    }
    return write(tmp_path, dict(files)).parent


# --- the same as Ansible ---

EVERYTHING: dict[str, str | bytes] = {
    "10-hosts": b"""\
alone v=ungrouped
; caf\xe9
[orders]  # a comment
db[01:02].example.com:2201 number=1 text="two words" quoted="'3'" flag=True word=false listed="[1, 2]" # comment
db3 order=first m="{'a': 1}"
[2001:db8::4]:2204
2001:db8::5
192.0.2.[6:7]
[orders:vars]
spaced = a b
quoted_here="2222"
commented=5 # five
level=child
from_all=inventory
m={"b": 2}
[aaa]
db3:2203 order=second
[aaa:vars]
ansible_group_priority=10
ranked=aaa
[zzz]
db3
[zzz:vars]
ranked=zzz
[parent:children]
orders
[parent:vars]
level=parent
from_parent=inventory
[ungrouped:vars]
lonely=1
""",
    "20-more.yml": """\
version: 1
all:
  hosts: {db3: {order: third}, solo: }
  children:
    web:
      description: no section
      hosts: {"web[a:b]:2280": &web {k: 1, l: 2}, web3: {<<: *web, l: 3}}
""",
    "more/30.json": '{\n\t"orders": {"hosts": {"db8": {"json": true}}}\n}',
    "README.md": "not read",
    "40.bak": "[orders]\nold",
    "group_vars/all.yml": "from_all: file\nfiles: all\ntwice: 1\ntwice: 2\n",
    "group_vars/parent": "from_parent: file\nfiles: parent\nm: {c: 3}\n",
    "group_vars/orders/a.yml": "files: a\nnumber: 0\n",
    "group_vars/orders/b/c.json": '{"files": "c"}',
    "group_vars/orders/d.txt": "files: not read",
    "group_vars/orders.yml": "hidden_by_the_directory: 1",
    "group_vars/web.yaml": "---\n# nothing\n",
    "host_vars/db01.example.com.yml": "number: 9\n",
}


@pytest.mark.parametrize("behaviour", ["replace", "merge"])
def test_every_host_has_the_variables_that_ansible_gives_it(tmp_path: Path, behaviour: str) -> None:
    write(tmp_path, {"ansible.cfg": f"[defaults]\nhash_behaviour = {behaviour}\n"})
    path = write(tmp_path / "production", EVERYTHING).parent
    listed = json.loads(run("ansible-inventory", "-i", path, "--list"))
    tree = read_inventory(path)
    found = {
        host: {name: origin.value for name, origin in tree.variables_of(host).items() if "priority" not in name}
        for host in tree.hosts_of("all")
    }
    assert found == listed["_meta"]["hostvars"]
    assert tree.hosts_of("orders") == listed["orders"]["hosts"]


LOGINS = """\
orders:
  vars: {raftctl: {}, ansible_ssh_common_args: "-F {{ inventory_dir }}/ssh_config", domain: example.com}
  hosts:
    configured:
    old: {ansible_ssh_host: 192.0.2.1, ansible_ssh_user: old, ansible_ssh_port: "2201", ansible_private_key_file: /old}
    both:
      {ansible_host: 192.0.2.2, ansible_user: new, ansible_port: 1, ansible_private_key_file: /new,
       ansible_ssh_host: 192.0.2.3, ansible_ssh_user: old, ansible_ssh_port: 2, ansible_ssh_private_key_file: /old}
    insists: {ansible_port: 22, ansible_host: "{{ inventory_hostname }}.{{ domain }}"}
    arguments:
      {ansible_ssh_args: "-o User=first -J jump", ansible_user: second, ansible_port: 3,
       ansible_ssh_extra_args: "-4p 4 -i /dev/null -o 'HostName 192.0.2.4'"}
    ported:2205:
"""


def test_logins_are_those_of_a_playbook(tmp_path: Path) -> None:
    """Ansible runs a program in place of ssh, which notes what ssh makes of the arguments and connects to nothing."""
    files = {
        "hosts.yml": LOGINS,
        "ssh_config": f"Include {tmp_path}/included\n",
        "included": "Host configured\n  HostName 192.0.2.9\nHost *\n  Port 2299\n  User nobody\n  IdentityFile /any\n",
        "ssh": f'#!/bin/sh\nssh -G "$@" > "$(mktemp {tmp_path}/seen.XXXXXX)"\n',
        "ansible.cfg": f"[defaults]\nremote_user = team ; comment\n[ssh_connection]\nssh_executable = {tmp_path}/ssh\n",
    }
    path = write(tmp_path, dict(files))
    (tmp_path / "ssh").chmod(0o755)
    run("ansible", "-i", path, "orders", "-m", "raw", "-a", "true")
    expected = set()
    for seen in tmp_path.glob("seen.*"):
        lines = [line.partition(" ")[::2] for line in seen.read_text().splitlines()]
        one, keys = dict(lines), tuple(value for name, value in lines if name == "identityfile")
        expected.add((one["hostname"], int(one["port"]), one["user"], keys, one.get("proxyjump", "")))
    routes = [resolve(host.ssh) for host in load_inventory(path).cluster().hosts]
    assert {(r.address, r.port, r.user, r.key_files, "".join(hop.host for hop in r.jumps)) for r in routes} == expected
    assert len(expected) == 6


# --- formats ---

JSON = {"orders": {"vars": {"raftctl": {"failover": {"automatic": False}}}, "hosts": {"db[1:3]": None}}}
HOSTS = "[orders]\ndb[1:3]\n[orders:vars]\n"


@pytest.mark.parametrize(
    ("name", "content"),
    [
        ("hosts", YAML),
        ("hosts.yml", "\ufeff---\r\n" + YAML.replace("\n", "\r\n")),
        ("hosts.yml", YAML.encode("utf-16")),
        ("hosts.yml", b"# caf\xe9\n" + YAML.encode()),
        ("hosts.yml", YAML.replace(": ", ":\t").replace("\n", "\t\n")),
        ("hosts.yml", YAML.replace("false", "'Off'")),
        ("hosts.yml", YAML.replace("false", "0")),
        ("hosts.yml", YAML.replace("false", "'{{ a.b }}'").replace("vars:", "vars:\n    a: {b: false}")),
        ("hosts.yml", "defaults: &d {ansible_user: dba}\n" + YAML.replace("vars:", "vars:\n    <<: *d")),
        ("hosts.yml", YAML + "web: {hosts: {'a b': {ansible_connection: winrm, raftctl_role: 1}}, oops: 1}"),
        ("hosts.yml", YAML.replace("vars:", "vars:\n    ansible_become_pass: !vault x\n    y: '{{ a | b }}'")),
        ("hosts.yml", YAML.replace("vars:", "vars:\n    engine: innodb\n    group: mysql\n    mysql: {port: 1}")),
        ("hosts.yml", YAML.replace("vars:", "vars:\n    failover: {cooldown: 1s}\n    raftctl_command: /r")),
        ("hosts.yml", YAML.replace("vars:", "vars:\n    ansible_connection: smart\n    ansible_ssh_common_args: ''")),
        (
            "hosts.yml",
            "x-cluster: &c {vars: {raftctl: {failover: {automatic: no}}}}\norders: {<<: *c, hosts: 'db[1:3]'}",
        ),
        ("hosts.yml", YAML.replace("vars:", "vars:\n    ansible_port: 22.0")),
        ("hosts.json", json.dumps(JSON, indent="\t")),
        ("hosts.ini", HOSTS + 'raftctl={"failover": {"automatic": false}}'),
        ("hosts.ini", HOSTS + "raftctl = {'failover': {'automatic': False}}"),
        ("hosts.ini", HOSTS + """raftctl='{"failover": {"automatic": false}}'"""),
        ("hosts.yml", "\ufeff" + HOSTS + "raftctl={failover: {automatic: no}}  # by hand"),
    ],
)
def test_ways_to_write_the_same_cluster(tmp_path: Path, name: str, content: str | bytes) -> None:
    cluster = load_inventory(write(tmp_path, {name: content})).cluster()
    assert ([host.name for host in cluster.hosts], cluster.settings.failover_automatic) == (
        ["db1", "db2", "db3"],
        False,
    )


def with_variables(tmp_path: Path, variables: str) -> Inventory:
    return load_inventory(write(tmp_path, {"hosts": "[orders]\ndb[1:3]", "group_vars/orders": variables}))


@pytest.mark.parametrize(
    ("variables", "message"),
    [
        ("raftctl:\nengine: group\nfailover: {automatic: false}", "engine and failover must be under `raftctl:`"),
        ("raftctl: {engine: group}\ndurability_policy: available", "durability_policy must be under `raftctl:`"),
        ("raftctl:\nraftclt_role: witness", "raftclt_role: is not a setting"),
        ("raftctl:\nraftctl.engine: group", "raftctl.engine: is not a setting"),
        ("raftctl:\nraftctl_failover_automatic: false", "a host has no such setting"),
        ("raftctl: '{{ settings }}'", "raftctl: is a template"),
        ("raftctl: {mysql: {socket: '/{{ inventory_hostname }}'}}", "gives different values"),
        ("raftctl:\nansible_user: '{% if a %}b{% endif %}'", "ansible_user: is a template"),
        ("raftctl:\nansible_user: '{{ a }}'\na: '{{ a }}{{ a }}'", "ansible_user: is a template"),
        ("raftctl:\nansible_user: '{{ a }}'\na: !unsafe '{{ b }}'\nb: c", "ansible_user: is a template"),
        ("raftctl:\nansible_user: '{{ a }}'\na: !vault x", "ansible_user: is encrypted"),
        ("raftctl:\nansible_ssh_args: -p x", "has the invalid port"),
        ("raftctl:\nraftctl: {}", "is defined twice"),
    ],
)
def test_a_setting_is_never_lost_silently(tmp_path: Path, variables: str, message: str) -> None:
    with pytest.raises(UsageError, match=message):
        with_variables(tmp_path, variables)


@pytest.mark.parametrize(
    "variable", ["ansible_usr: a", "ansible_password: a", "mysql: {port: 1}", "role: witness", "raftctl_zone: 'a # b'"]
)
@pytest.mark.parametrize("section", ["", "{}"])
def test_a_doubtful_variable_is_a_warning(tmp_path: Path, variable: str, section: str) -> None:
    (warning,) = with_variables(tmp_path, f"raftctl: {section}\nansible_become_user: root\n{variable}").warnings
    assert warning.startswith(f"orders -> vars -> {variable.partition(':')[0]}: ")


@pytest.mark.parametrize(
    ("text", "line"),
    [
        ("[orders]\ndb1\n[order:vars]\nraftctl={}", 3),
        ("[orders]\ndb1\nansible_password=secret", 3),
        ("[orders]\ndb1 ansible_password=a secret", 2),
        ("[orders]\ndb1 ansible_password='secret", 2),
        ("[orders]\n[orders:var]", 2),
        ("[orders]\n[ web ]", 2),
        ("[orders:children]\neast", 2),
    ],
)
def test_an_error_in_an_ini_file_names_the_line_and_no_secret(tmp_path: Path, text: str, line: int) -> None:
    with pytest.raises(UsageError, match=f"hosts: line {line}: ") as refused:
        load_inventory(write(tmp_path, {"hosts": text}))
    assert "secret" not in str(refused.value)


def test_a_broken_file_of_another_group_matters_only_if_it_may_hold_a_cluster(tmp_path: Path) -> None:
    path = write(tmp_path, {"hosts.yml": YAML + "web: {hosts: w1}", "group_vars/web": "a: ["})
    assert len(load_inventory(path).warnings) == 1
    write(tmp_path, {"group_vars/web": "raftctl: ["})
    with pytest.raises(UsageError, match="group_vars/web: line 1"):
        load_inventory(path)


def test_an_ansible_cfg_that_everybody_can_replace_is_not_read(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    path = write(tmp_path, {"hosts.yml": YAML, "ansible.cfg": "[defaults]\nremote_user = team\n"})
    monkeypatch.delenv("ANSIBLE_CONFIG")
    monkeypatch.chdir(tmp_path)
    assert load_inventory(path).cluster().hosts[0].ssh.user == "team"
    tmp_path.chmod(0o777)
    assert load_inventory(path).cluster().hosts[0].ssh.user != "team"


# --- what needs Ansible ---


def test_variables_come_from_all_of_ansibles_files(directory: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    password = write(directory, {"password": "opens the vault"})
    run("ansible-vault", "encrypt", "--vault-password-file", password, directory / "host_vars" / "db2.yml")
    with pytest.raises(UsageError, match=r"db2\.yml is encrypted") as refused:
        load_inventory(directory / "hosts.ini")
    assert "ANSIBLE_VAULT_PASSWORD_FILE" in refused.value.hint

    monkeypatch.setenv("ANSIBLE_VAULT_PASSWORD_FILE", str(password))
    cluster = load_inventory(directory / "hosts.ini").cluster("orders")
    db1, db2, db3 = cluster.hosts
    assert cluster.settings.durability_policy == "available"
    assert (db1.ssh.host, db1.ssh.user, db1.ssh.port, db1.ssh.become) == ("db1", "dba", 2222, False)
    assert (db2.ssh.host, db2.priority) == ("192.0.2.12", 5)
    assert not db3.has_mysql


def test_a_dynamic_inventory(directory: Path) -> None:
    listed = {"orders": {"hosts": ["db1", "db2"]}, "_meta": {"hostvars": {"db1": {"ansible_host": "192.0.2.11"}}}}
    script = write(directory, {"cloud": f"#!/bin/sh\necho '{json.dumps(listed)}'\n"})
    script.chmod(0o755)
    assert [host.address for host in load_inventory(script).cluster().hosts] == ["192.0.2.11", "192.0.2.12"]


@pytest.mark.parametrize("plugins", ["", "vars_plugins_enabled = ansible.builtin.host_group_vars, site"])
def test_a_bad_file_beside_a_dynamic_inventory_stops_only_its_cluster(directory: Path, plugins: str) -> None:
    listed = {name: {"hosts": [host]} for name, host in {"orders": "db2", "stock": "db7", "web": "web1"}.items()}
    site = """from ansible.plugins.vars import BaseVarsPlugin
class VarsModule(BaseVarsPlugin):
    REQUIRES_ENABLED = True
    def get_vars(self, loader, path, entities): return {"raftctl_zone": "of-the-plugin"}
"""
    files = {
        "cloud": f"#!/bin/sh\necho '{json.dumps(listed | {'_meta': {'hostvars': {}}})}'\n",
        "group_vars/stock.yml": "raftctl: [",
        "group_vars/web.yml": "a: [",
        "plugins/site.py": site,
        "ansible.cfg": f"[defaults]\nvars_plugins = plugins\n{plugins}\n",
    }
    (script := write(directory, dict(files))).chmod(0o755)
    found = load_with_faults(script)
    (host,) = found.cluster("orders").hosts
    assert (host.address, host.zone) == ("192.0.2.12", "of-the-plugin" if plugins else "")
    assert isinstance(found.clusters["stock"], FaultyCluster)
    assert ["group_vars/web.yml" in warning for warning in found.warnings] == [True]


def test_groups_that_are_constructed_from_a_bad_file_are_not_guessed(directory: Path) -> None:
    files = {"made.yml": "plugin: constructed\nuse_vars_plugins: true\n", "group_vars/all.yml": "a: ["}
    with pytest.raises(UsageError, match=r"Ansible cannot read .*made\.yml"):
        load_with_faults(write(directory, dict(files)).parent)


def test_errors_have_the_same_paths_as_in_a_yaml_file(directory: Path) -> None:
    write(directory, {"host_vars/db1": "raftctl_role: master"})
    with pytest.raises(UsageError, match=r"^orders -> db1 -> raftctl_role: must be data, witness or async"):
        load_inventory(directory / "hosts.ini")


def test_without_ansible_only_what_needs_it_is_refused(directory: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PATH", "/nowhere")
    monkeypatch.setattr(sys, "executable", "/nowhere/python")
    assert load_inventory(directory / "hosts.ini").cluster().settings.durability_policy == "available"
    with pytest.raises(UsageError, match="only Ansible can read this file") as refused:
        load_inventory(write(directory, {"cloud.yml": "plugin: constructed"}))
    assert "install ansible-core" in refused.value.hint
