"""The real Apprise, with a mail server and a webhook on loopback."""

from __future__ import annotations

import json
import os
import platform
import shutil
import socket
import ssl
import stat
import subprocess
import sys
from pathlib import Path

import pytest
from typer.testing import CliRunner

from raftctl.bootstrap.credentials.cluster_ca import issue_node
from raftctl.bootstrap.install import runtime
from raftctl.bootstrap.receivers import check_receivers, receiver_files
from raftctl.cli.main import app
from raftctl.controller.notifications import apprise_process, receivers
from raftctl.errors import UsageError
from raftctl.hosts.local import LocalHost
from raftctl.inventory.load import load_inventory
from raftctl.member_files.notify import load_receivers
from raftctl.notifications import model
from raftctl.secret import Secret
from tests.support.builders.api_server import AUTHORITY, NOW, write_pair
from tests.support.program import run_program
from tests.support.programs.receivers import TOKEN, a_mail_sink, a_webhook

MESSAGE = model.trial("orders", "db1", 0)


def an_inventory(directory, *urls):
    host = {"ansible_connection": "local", "raftctl_dir": str(directory)}
    path = directory / "inventory.yaml"
    path.write_text(json.dumps({"orders": {"hosts": {"db1": host}, "vars": {"raftctl": {"notify": {"urls": urls}}}}}))
    return path


def test_notify_test_tries_every_url_and_shows_none(tmp_path) -> None:
    with (
        a_webhook() as hook,
        a_webhook() as angry,
        a_mail_sink() as sink,
        a_mail_sink() as full,
        socket.socket() as dead,
    ):
        dead.bind(("127.0.0.1", 0))
        angry.status, full.reply = 403, "552 mailbox full"
        nobody = f"json://u:{TOKEN}@127.0.0.1:{dead.getsockname()[1]}/{TOKEN}"
        path = an_inventory(tmp_path, hook.url, sink.url, angry.url, nobody, f"nosuch://{TOKEN}", full.url)
        done = run_program("-i", str(path), "notify", "test", "-v", "-o", "json", timeout=60)
    errors = [result["error"] for result in json.loads(done.stdout)["results"]]
    assert (done.returncode, errors[:2], errors[3:5]) == (
        1,
        [None, None],
        ["connection refused", apprise_process.NOT_UNDERSTOOD],
    )
    assert ("403" in errors[2], "552" in errors[5]) == (True, True), errors
    assert TOKEN not in done.stdout + done.stderr
    ((posted,), (text,)) = hook.accepted, sink.texts()
    assert [(event["kind"], event["id"]) for event in posted["events"]] == [("test", posted["id"])]
    assert (sink.mails[0]["Subject"], text.split()) == (posted["title"], posted["message"].split())


def test_notify_test_succeeds_with_a_receiver_and_is_refused_without(tmp_path) -> None:
    with a_webhook() as hook:
        done = run_program("-i", str(an_inventory(tmp_path, hook.url)), "notify", "test", timeout=60)
    assert (done.returncode, len(hook.accepted)) == (0, 1), done
    assert run_program("-i", str(an_inventory(tmp_path)), "notify", "test", timeout=60).returncode == 2


@pytest.mark.parametrize(
    ("there", "hint"), [({}, "raftctl bootstrap"), ({"URL 1 (json)": "refused"}, "check the URLs")]
)
def test_the_hint_tells_a_host_without_the_url_from_one_that_fails(tmp_path, monkeypatch, there, hint) -> None:
    monkeypatch.setattr("raftctl.cli.commands.notify.try_on", lambda *_: there)
    with a_webhook() as hook:
        done = CliRunner().invoke(app, ["-i", str(an_inventory(tmp_path, hook.url)), "notify", "test", "--hosts"])
    assert hint in done.exception.hint


def test_a_receiver_that_hangs_delays_no_other() -> None:
    with a_webhook() as slow, a_webhook() as quick:
        slow.answers.clear()
        results = receivers.send([(Secret(f"{slow.url}?rto=25"), MESSAGE), (Secret(quick.url), MESSAGE)])
        assert next(results) == (1, None)
        slow.answers.set()
        assert list(results) == [(0, None)]


@pytest.mark.skipif(not shutil.which("openssl"), reason="needs: apt-get install openssl")
@pytest.mark.parametrize("kept_in", ["SSL_CERT_FILE", "SSL_CERT_DIR", None])
def test_https_trusts_the_authorities_of_the_host(tmp_path, monkeypatch, kept_in) -> None:
    (authorities := tmp_path / "authorities").mkdir()
    (authorities / "ca.pem").write_bytes(Path(write_pair(tmp_path, "ca", AUTHORITY)[0]).read_bytes())
    subprocess.run(["openssl", "rehash", authorities], check=True, timeout=60)
    for name, path in {"SSL_CERT_FILE": authorities / "ca.pem", "SSL_CERT_DIR": authorities}.items():
        monkeypatch.setenv(name, str(path if name == kept_in else tmp_path / "missing"))
    for name in ("REQUESTS_CA_BUNDLE", "CURL_CA_BUNDLE"):
        monkeypatch.delenv(name, raising=False)
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(*write_pair(tmp_path, "chat", issue_node(AUTHORITY, "chat", "127.0.0.1", now=NOW, uid="chat")))
    with a_webhook(tls) as hook:
        (error,) = receivers.send_to_all([Secret(hook.url)], MESSAGE)
    distrusted = "this machine does not trust its TLS certificate"
    assert (error, len(hook.accepted)) == ((None, 1) if kept_in else (distrusted, 0))


def test_bootstrap_copies_only_urls_that_apprise_understands_and_takes_them_back(tmp_path) -> None:
    def files(*urls):
        cluster = load_inventory(an_inventory(tmp_path, *urls)).cluster()
        return receiver_files(cluster, cluster.host("db1"))

    assert files() == []
    with pytest.raises(UsageError, match=r"URL 1 \(nosuch\)"):
        files(f"nosuch://{TOKEN}")
    assert [one.severity for one in check_receivers(load_inventory(tmp_path / "inventory.yaml").cluster())] == ["fail"]
    with a_webhook() as hook:
        for urls in ([hook.url], []):
            (file,) = files(*urls)
            LocalHost("db1").write_file(file.path, file.data, mode=file.mode)
            assert [url.reveal() for url in load_receivers(file.path).urls] == urls
    assert (stat.S_IMODE((tmp_path / "notify.json").stat().st_mode), hook.accepted) == (0o600, [])


def test_the_package_for_hosts_sends_without_other_libraries(tmp_path) -> None:
    target = runtime.TargetPython(sys.version_info[:2], platform.machine(), " ".join(platform.libc_ver()))
    runtime.install(LocalHost("db1"), target, directory=str(tmp_path))
    environment = {"PYTHONPATH": str(tmp_path / runtime.release(target) / "lib")}
    with a_webhook() as hook, a_mail_sink() as sink:
        jobs = json.dumps([{"url": url, "letter": receivers._letter(MESSAGE)} for url in (hook.url, sink.url)])
        command = [os.path.realpath(sys.executable), "-S", "-P", "-m", apprise_process.__name__]
        done = subprocess.run(
            command, input=jobs, env=environment, capture_output=True, text=True, timeout=60, check=True
        )
    assert ([one["id"] for one in hook.accepted], len(sink.mails)) == ([MESSAGE.id], 1), done


def test_the_controller_loads_nothing_for_notifications_until_it_needs_it_and_never_apprise() -> None:
    script = """import sys, raftctl.controller.main
print([name for name in sys.modules if ".notifications" in name])
import raftctl.controller.notifications.notifier
print("apprise" in sys.modules)"""
    assert subprocess.check_output([sys.executable, "-c", script], text=True, timeout=60).split() == ["[]", "False"]
