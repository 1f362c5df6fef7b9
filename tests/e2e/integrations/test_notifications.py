"""Messages about real faults, to a mail server, a webhook and a hook. `pytest -s` shows them, with their delays."""

from __future__ import annotations

import json
import stat
import time
from types import SimpleNamespace

import pytest
import yaml

from raftctl.sandbox.cluster import Target
from tests.support.programs.hook_programs import a_program, lines_of
from tests.support.programs.receivers import TOKEN, a_mail_sink, a_webhook
from tests.support.stage import start_stage
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.mysql]


@pytest.fixture(scope="module")
def receivers(tmp_path_factory):
    """`late` refuses all messages, until a test says otherwise. `hangs` never answers."""
    files = tmp_path_factory.mktemp("notify")
    with a_webhook() as chat, a_mail_sink() as mail, a_webhook() as late, a_webhook() as hangs:
        late.status = 503
        hangs.answers.clear()
        program = a_program(files, f"cat >> {files}/events")
        settings = (f"notify.urls={hangs.url} {chat.url} {mail.url} {late.url}", f"hooks.on_event={program}")
        yield SimpleNamespace(
            chat=chat,
            mail=mail,
            late=late,
            settings=settings,
            hooked=lambda: [json.loads(line) for line in lines_of(files / "events")],
        )


@pytest.fixture(scope="module")
def stage(distribution, receivers):
    with start_stage(namespaces=False, settings=receivers.settings) as made:
        yield made


def told(hook, kind, member=None, *, resolved=False, since):
    """Wait for a message with this event that arrives after `since`. Return the event and the message."""

    def find():
        messages = (message for message in list(hook.accepted) if message["arrived"] > since)
        pairs = ((event, message) for message in messages for event in message["events"])
        return next(
            (p for p in pairs if (p[0]["kind"], p[0]["member"], p[0]["resolved"]) == (kind, member, resolved)), None
        )

    event, message = wait_until(find, what=f"{kind} of {member}, resolved: {resolved}", timeout=60)
    print(f"\nafter {message['arrived'] - since:.1f} s: {message['title']}\n{message['message']}")
    return event, message


def test_the_primary_is_lost_with_the_leader_and_then_the_quorum(stage, receivers) -> None:
    chat, mail, late = receivers.chat, receivers.mail, receivers.late
    stage.make_primary(stage.wait_healthy().leader)
    before = stage.wait_healthy()
    old = before.primary
    assert before.leader == old
    assert chat.accepted == [], "neither bootstrap nor a switchover is a warning"

    with stage.writing() as writer:
        began = time.monotonic()
        stage.sandbox.kill(old, Target.HOST)
        after = stage.wait_new_primary(old)
        failover, message = told(chat, "failover", after.primary, since=began)
        assert writer.wait_for(20, 60)
    assert chat.accepted[0] is message
    assert [(e["kind"], e["member"]) for e in message["events"][1:]] == [("member-unreachable", old)]
    assert (failover["previous_primary"], failover["accepts_writes"], failover["failures_tolerated"]) == (old, True, 0)
    assert 0 < failover["writes_stopped_seconds"] < message["arrived"] - began
    wait_until(lambda: any(message["id"] in text for text in mail.texts()), what="the mail")
    wait_until(lambda: failover["id"] in [event["id"] for event in receivers.hooked()], what="the hook")
    wait_until(lambda: [e for e in stage.history() if "URL 2" in e.why and "failover" in e.why], what="the mark")

    # The leader dies with a message that one receiver has not accepted.
    wait_until(lambda: late.refused, what="a refused message")
    leader = stage.status().leader
    (last,) = set(stage.sandbox.layout.names) - {old, leader}
    began = time.monotonic()
    stage.sandbox.kill(leader, Target.HOST)
    lost, _ = told(chat, "no-quorum", since=began)
    assert (lost["severity"], lost["reported_by"]) == ("critical", last)

    late.status, began = 200, time.monotonic()
    stage.sandbox.start(leader, Target.HOST)
    told(chat, "no-quorum", resolved=True, since=began)
    wait_until(lambda: failover["id"] in [e["id"] for e in late.events("failover")], what="the repetition", timeout=60)
    began = time.monotonic()
    stage.sandbox.start(old, Target.HOST)
    told(chat, "member-unreachable", old, resolved=True, since=began)
    stage.verify(writer)
    print("", *(message["title"] for message in chat.accepted), sep="\n")
    assert [event["id"] for event in chat.events("failover")].count(failover["id"]) == 1
    assert len(chat.accepted) <= 12


def test_each_host_sends_a_test_message_and_no_url_is_shown(stage, receivers) -> None:
    receivers.late.status, names = 200, list(stage.sandbox.layout.names)
    done = stage.raftctl("notify", "test", "--hosts", "-o", "json")
    failed = [(one["sender"], one["receiver"]) for one in json.loads(done.stdout)["results"] if one["error"]]
    assert (done.returncode, failed) == (1, [(name, "URL 1 (json)") for name in names]), done
    assert sorted(event["reported_by"] for event in receivers.chat.events("test")) == names
    assert sorted(event["reported_by"] for event in receivers.hooked() if event["kind"] == "test") == names

    for command in (["status"], ["inventory"], ["config", "show"], ["history"], ["bootstrap", "--dry-run"]):
        shown = stage.raftctl(*command, "-o", "json")
        assert (bool(json.loads(shown.stdout)), TOKEN in shown.stdout + shown.stderr) == (True, False), shown
    datadirs = {stage.data_directory(name) for name in names}
    files = [
        path for path in stage.sandbox.directory.rglob("*") if path.is_file() and datadirs.isdisjoint(path.parents)
    ]
    holders = {(path.name, stat.S_IMODE(path.stat().st_mode)) for path in files if TOKEN.encode() in path.read_bytes()}
    assert holders == {("notify.json", 0o600), ("inventory.yaml", 0o600), ("sandbox.json", 0o600)}


def test_a_running_mysql_group_gets_notifications_and_tells_its_failover(group, tmp_path) -> None:
    with a_webhook() as chat:
        urls, inventory = tmp_path / "urls", yaml.safe_load(group.sandbox.inventory.read_text())
        urls.touch(mode=0o600)
        urls.write_text(chat.url)
        (cluster,) = inventory["all"]["children"].values()
        cluster["vars"]["raftctl"]["notify"] = {"urls_file": str(urls), "level": "critical"}
        group.sandbox.inventory.write_text(yaml.safe_dump(inventory))
        done = group.raftctl("bootstrap", "--yes")
        assert done.returncode == 0, done

        old = group.healthy_primary()
        began = time.monotonic()
        group.sandbox.kill(old, Target.MYSQLD, restart=False)
        event, _ = told(chat, "failover", group.wait_new_primary(old).primary, since=began)
        print("", *(message["title"] for message in chat.accepted), sep="\n")
        assert (event["previous_primary"], event["writes_stopped_seconds"] > 0) == (old, True)
    group.sandbox.start(old, Target.MYSQLD)
