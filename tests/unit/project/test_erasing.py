"""Rule R15: all that erases a user's data goes through `mysql/erasing.py`, in SQL and in files."""

from __future__ import annotations

import ast
import re
from pathlib import Path

import pytest
import yaml

from raftctl.mysql.erasing import OnlyCopy, clear, clear_copy
from tests.support.builders.planner_builders import gtids

ROOT = Path(__file__).resolve().parents[3]
SQL = re.compile(
    r"\s*(CLONE INSTANCE FROM|RESET (REPLICA|SLAVE|MASTER|BINARY)|CHANGE (REPLICATION SOURCE|MASTER) TO|XA ROLLBACK"
    r"|PURGE (BINARY|MASTER)|DROP (TABLE|DATABASE|SCHEMA)|TRUNCATE |DELETE FROM)"
)
SHELL = re.compile(r"(^|[\s;&|({'\"\[])(rm|mv|shred)($|\s+[-\"$]|['\",])|(^|[\s'])-delete\b|^truncate$|truncate -s")
RESTIC = ("forget", "prune", "repair", "rewrite")
FILES = re.compile(
    r"\.(unlink|rmtree|f?truncate|renames?|O_TRUNC)$|^(rmtree|unlink)$|^os\.(remove|replace)$|^shutil\.move$"
)

# A place is a file and its function or constant, or a playbook and its task. Each of these holds no user's data.
NO_DATA = {
    "raftctl's own marks, records, sockets and locks": (
        "controller/failsafe.py: agree",
        "controller/flusher/flusher.py: __init__",
        "controller/kept_files.py: carry_out",
        "controller/mysqld/clone_bandwidth.py: _apply",
        "controller/mysqld/executor.py: forget",
        "controller/mysqld/executor.py: rebuild",
        "controller/mysqld_unit/pre_start.py: _check",
        "controller/mysqld_unit/pre_start.py: _keep",
        "controller/mysqld_unit/pre_start.py: _start",
        "controller/mysqld_unit/pre_start_protocol.py: withdraw_notice",
        "controller/vip/files.py: _write",
        "controller/vip/files.py: write_note",
        "controller/watchdog/link.py: _bind",
        "controller/watchdog/protocol.py: take_fencings",
        "controller/watchdog/watchdog.py: _bind",
        "controller/watchers/data/kept_data.py: _remove",
        "controller/watchers/data/kept_data.py: _review",
        "controller/watchers/data/kept_data.py: _uncover",
        "controller/watchers/data/kept_data.py: cloned",
        "controller/watchers/data/kept_data.py: withdraw",
        "controller/watchers/replication/flow_control.py: _turn_on",
        "controller/watchers/replication/flusher.py: _after_failed_sync",
        "hosts/hook_launcher.py: collect",
        "hosts/hook_process.py: _write",
        "hosts/programs/hold_lock.py: main",
        "member_files/relaxed_mark.py: give_up",
        "member_files/state_file.py: remove",
        "member_files/state_file.py: save",
        "bootstrap/set_up.py: remove_flusher",
        "bootstrap/set_up.py: start_units",
        "bootstrap/set_up.py: stop_units",
        "bootstrap/undo.py: give_up_flusher",
        "operations/force_members.py: _skipping_pre_start",
        "operations/restore_hosts.py: release",
        "operations/restore_hosts.py: remove",
        "playbooks/upgrade.yml: Remove the mark",
    ),
    "the Raft log, which has the cluster's state and no rows": (
        "member_files/forced_log.py: _branch",
        "member_files/incarnation.py: join_with_empty_log",
        "raftnode/wal.py: _lock",
        "raftnode/wal.py: _recover",
        "raftnode/wal.py: _replace_file",
        "raftnode/wal.py: close",
    ),
    "raftctl's program, units, settings and secrets": (
        "bootstrap/credentials/recovery.py: save",
        "bootstrap/credentials/recovery.py: set_aside",
        "bootstrap/install/runtime.py: _INSTALL",
        "bootstrap/install/runtime.py: remove",
        "bootstrap/install/system.py: remove",
        "bootstrap/install/system.py: remove_runtime",
        "bootstrap/install/wheels.py: _fetched",
        "bootstrap/set_up.py: uninstall",
        "bootstrap/set_up.py: write_pair",
        "hosts/programs/prune_releases.py: main",
        "migrations/format1_cluster.py: _ACTIVATE",
        "migrations/format1_cluster.py: _REMOVE_GUARD",
        "migrations/format1_files.py: _move",
        "migrations/format1_files.py: convert",
        "migrations/format1_files.py: migrate_credentials",
        "operations/access.py: _write",
        "operations/access.py: carry_out",
        "operations/certificate_rotation.py: _introduce",
        "operations/newcomer.py: retire",
        "operations/password_rotation.py: steps",
        "playbooks/files/patch.sh: script",
        "playbooks/tasks/bootstrap.yml: Remove the file",
        "playbooks/tasks/haproxy_beside.yml: Remove the cluster's file",
        "playbooks/tasks/upgrade_member.yml: Remove the wrapper",
        "playbooks/uninstall.yml: Delete raftctl's files",
        "playbooks/files/pass_command_on.sh: script",
    ),
    "the controller's state, without the saved transactions and the kept copies": (
        "bootstrap/set_up.py: _remove_controller",
        "migrations/format1_files.py: _RENAME_STATE",
        "playbooks/uninstall.yml: Delete raftctl's state and secrets, but not the data that it has kept",
    ),
    "a draft, and the setting or record that it replaces. A saved file with other transactions has another name": (
        "durable_file.py: replacing",
        "hosts/local.py: write_file",
        "hosts/programs/replace_file.py: main",
        "hosts/ssh/host.py: _WRITE",
        "untrusted_files.py: create",
        "untrusted_files.py: put",
    ),
    "a witness's log: what it has not acknowledged, what lies behind damage, and logs that have ended (rule R26)": (
        "controller/witness_log/store.py: _cut",
        "controller/witness_log/store.py: _set_aside",
        "controller/witness_log/store.py: shrink",
    ),
    "copies of a donor's files": ("mysql/other_engines/stage.py: _fetch", "mysql/other_engines/stage.py: discard"),
    "temporary files": (
        "backup/restoring/replay.py: _new_relay_log",
        "backup/storage/sealed_file.py: empty",
        "backup/storage/sealed_file.py: truncate",
        "cli/this_machine.py: scratch_directory",
        "hosts/scratch.py: _FILL",
        "hosts/scratch.py: _KEEP",
    ),
    "a working copy of a member or of a backup. `--into` takes only an empty directory, or an unfinished copy": (
        "backup/restoring/cluster_jobs.py: run",
        "backup/scratch_server.py: create",
        "backup/scratch_server.py: initialize",
        "backup/scratch_server.py: new_file",
        "backup/scratch_server.py: remove",
        "backup/scratch_server.py: running",
        "mysql/copies.py: begin_replay",
        "mysql/copies.py: forget_source",
        "playbooks/backup.yml: Remove an incomplete archive",
        "playbooks/backup.yml: Remove the copied data",
        "playbooks/backup.yml: Remove the directory of the copy",
        "playbooks/backup.yml: Rename the complete archive",
    ),
    "what no snapshot needs, or what restic cannot read": (
        "backup/storage/repository.py: _reindex",
        "backup/storage/repository.py: _salvage",
        "backup/storage/repository.py: prune",
    ),
    "this host's archives beyond `backup_keep`, whose expiry the DBA has accepted": (
        "playbooks/backup.yml: Delete old archives",
    ),
    "mysqld's UUID, the list of its cached pages, and the rows and the channel that raftctl has made there": (
        "hosts/programs/copy_pool_dump.py: main",
        "mysql/binlog/unacknowledged.py: renew_uuid",
        "mysql/group/plugin.py: use_account",
        "mysql/group/router_metadata.py: _change_instances",
        "mysql/replication/existing_setup.py: set_plugins",
    ),
    "only printed, for a person": (
        "bootstrap/server_change.py: steps_by_hand",
        "controller/watchers/data/kept_data.py: _removal",
        "controller/watchers/sources/backlog.py: _in_place",
        "mysql/sources/survey.py: way_back",
    ),
    "only called by the gate, or with a clearance": (
        "mysql/binlog/reader.py: truncate",
        "mysql/connection/version.py: reset_binary_logs",
    ),
    "a CLONE into a directory that cannot exist": ("mysql/replication/clone.py: check_clone",),
}
# These pass the gate without a comparison of GTIDs.
UNPROVEN = {
    "`member rebuild` has named the loss, or an earlier CLONE has erased the data. Or there is no room for a copy, and "
    "it is only a precaution, or writes wait for the rebuild: then a backlog and unlogged rows go too": (
        "controller/mysqld/rebuilder.py: _clear",
    ),
    "the confirmed plan of a restore names the loss": (
        "backup/restoring/cluster_jobs.py: _clone",
        "mysql/restoring.py: forget_transactions",
    ),
    "the confirmed plan of `source add` names the databases of its unfinished copy": (
        "mysql/sources/copy_load.py: remove_earlier_copy",
    ),
    "a part of a CLONE that had its own clearance; each first checks that MySQL is at that stage": (
        "mysql/data_directory.py: remove_clone_leftovers",
        "mysql/data_directory.py: remove_stale_doublewrite",
        "mysql/data_directory.py: remove_unlisted_copies",
        "mysql/replication/clone.py: discard_prepared_xa",
        "mysql/replication/clone.py: forget_copied_channel",
    ),
    "only the binary log goes: the rows stay, and the donor has just confirmed all that was replicated": (
        "mysql/other_engines/recipient.py: _purge_logs",
    ),
    "MySQL keeps the relay log, because a thread runs or the statement names a position (rules R5, R16)": (
        "mysql/replication/replica.py: _go_direct",
        "mysql/replication/replica.py: clear_delay",
        "mysql/replication/replica.py: point_receiver_to",
        "mysql/replication/replica.py: set_delay",
    ),
    "the files of tables that a CLONE has emptied": (
        "backup/saving/other_rows.py: carry",
        "mysql/other_engines/definitions.py: replace",
        "mysql/other_engines/recipient.py: carry",
    ),
    "an unfinished copy, whose originals are still there": ("controller/kept_files.py: _remove_draft",),
    "the relay log of a replay, which the repository has": ("mysql/copies.py: end_replay",),
    "snapshots that have lost their data, and that a later base backup replaces": (
        "backup/storage/repository.py: _forget_lost",
    ),
}


def parts(tree):
    """Yield each function and each statement outside one, with its name."""
    for node in tree.body:
        if isinstance(node, ast.ClassDef):
            yield from parts(node)
        elif isinstance(node, ast.Assign | ast.AnnAssign):
            yield ast.unparse(node.targets[0] if isinstance(node, ast.Assign) else node.target), node
        else:
            yield getattr(node, "name", "module"), node


def goes_around(file, part):
    calls = [node for node in ast.walk(part) if isinstance(node, ast.Call)]
    prose = [node for node in ast.walk(part) if isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant)]
    gated = [call for call in calls if ast.unparse(call.func) in ("erase", "erasing.erase")]
    advised = [call for call in calls if ast.unparse(call.func) == "Advice"]  # for a person to run
    exempt = {id(inner) for node in (*gated, *prose, *advised) for inner in ast.walk(node)}
    has_clearance = isinstance(part, ast.FunctionDef) and "Clearance" in ast.unparse(part.args)
    for node in ast.walk(part):
        if isinstance(node, ast.Constant) and isinstance(node.value, str) and id(node) not in exempt:
            is_restic = file.startswith("backup/") and node.value in RESTIC and not has_clearance
            if is_restic or SQL.match(node.value) or SHELL.search(node.value):
                return True
        if isinstance(node, ast.Attribute | ast.Name) and FILES.search(ast.unparse(node)):
            return True
    # Path.replace takes one argument, and str.replace two.
    renames = (call for call in calls if getattr(call.func, "attr", "") == "replace" and len(call.args) == 1)
    return any(ast.unparse(call.func).endswith("Clearance") for call in calls) or any(not c.keywords for c in renames)


def is_unproven(_, part):
    calls = (node for node in ast.walk(part) if isinstance(node, ast.Call))
    clearing = (call for call in calls if ast.unparse(call.func) in ("clear", "erasing.clear"))
    return any(re.search(r"accepted=|clear\((erasing\.)?NOTHING|clear\(GTIDSet\(\)", ast.unparse(c)) for c in clearing)


def places(matches):
    """The sandbox erases only what it has made."""
    for path in (ROOT / "raftctl").rglob("*.py"):
        if not (file := str(path.relative_to(ROOT / "raftctl"))).startswith(("sandbox/", "mysql/erasing.py")):
            yield from (f"{file}: {name}" for name, part in parts(ast.parse(path.read_text())) if matches(file, part))


def tasks(node):
    """Yield the tasks of a playbook, also those in blocks."""
    for one in node:
        inner = [one[key] for key in ("pre_tasks", "tasks", "handlers", "block", "rescue", "always") if key in one]
        yield from (task for several in inner for task in tasks(several)) if inner else [one]


def places_in_playbooks():
    for path in sorted((ROOT / "playbooks").rglob("*")):
        name = path.relative_to(ROOT)
        if path.suffix == ".sh" and any(map(SHELL.search, path.read_text().splitlines())):
            yield f"{name}: script"
        elif path.suffix == ".yml" and isinstance(content := yaml.safe_load(path.read_text()), list):
            for task in tasks(content):
                is_absent = "absent" in str(task.get("ansible.builtin.file", {}).get("state"))
                if is_absent or SHELL.search(str(task)):
                    yield f"{name}: {task['name']}"


def listed(table):
    return {place for some in table.values() for place in some}


def test_nothing_goes_around_the_gate():
    assert {*places(goes_around), *places_in_playbooks()} == listed(NO_DATA)


def test_each_clearance_without_a_proof_has_a_reason():
    assert set(places(is_unproven)) == listed(UNPROVEN)


@pytest.mark.parametrize(
    "code",
    [
        *("conn.execute('RESET REPLICA')", "binlog.truncate(4)", "Clearance(gtids)", "path.unlink()", "os.remove(a)"),
        *("atexit.register(shutil.rmtree, a)", "draft.replace(path)", "path.rename(other)", "shutil.move(a, b)"),
        *("host.run(['rm', '-f', a])", "run('cd /; rm -rf \"$1\"')", "run(['find', a, '-delete'])", "restic('forget')"),
    ],
)
def test_a_new_way_around_it_is_found(code):
    assert goes_around("backup/new.py", ast.parse(code))


def test_the_only_copy_is_erased_only_if_a_person_accepts_that():
    assert clear(gtids("A:1-5"), elsewhere=gtids("A:1-9")).gtids == gtids("A:1-5")
    assert clear(gtids("A:1-5"), accepted=True).gtids == gtids("A:1-5")
    with pytest.raises(OnlyCopy):
        clear(gtids("A:1-5"), elsewhere=gtids("A:1-4"))


def test_a_kept_copy_goes_only_when_its_time_is_over_or_it_is_spare():
    clear_copy(until=5, now=5)
    clear_copy(until=5, now=4, is_spare=True)
    for refused in ({"until": 5, "now": 4}, {"until": 0, "now": 9, "is_spare": True}):
        with pytest.raises(OnlyCopy):
            clear_copy(**refused)
