"""`raftctl web`: the guards of its server, and what it asks the controllers."""

from __future__ import annotations

import contextlib
import http.client
import shutil
import socket
import threading

import pytest

from raftctl.client.selection import Selection
from raftctl.cluster.state import HistoryEntry
from raftctl.planner.prediction.explanation import Explanation
from raftctl.web import board, watch
from raftctl.web.server import CONNECTIONS_MAX, Server
from tests.support.builders.member_facts import healthy
from tests.support.waiting import wait_until

SECRET = "the name of a cluster"


@pytest.fixture(scope="module")
def server():
    with Server(lambda cluster, history: [SECRET, cluster, history], port=0) as listening:
        threading.Thread(target=listening.serve_forever, args=(0.01,), daemon=True).start()
        yield listening
        listening.shutdown()


def request(server, path, *, method="GET", hosts=("127.0.0.1",)):
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", server.port, timeout=30)) as connection:
        connection.putrequest(method, path.replace("TOKEN", server.token), skip_host=True)
        for host in hosts:
            connection.putheader("Host", host)
        connection.endheaders()
        answer = connection.getresponse()
        return answer.status, answer.headers, answer.read().decode()


@pytest.mark.parametrize(
    ("path", "more", "code"),
    [
        ("/", {}, 403),
        ("/data", {}, 403),
        ("/data?token=", {}, 403),
        ("/data?token=TOKENx", {}, 403),
        ("/data?token=%ff%00%e2%82%ac", {}, 403),
        ("/data?token=TOKEN", {"hosts": ["example.com"]}, 403),
        ("/data?token=TOKEN", {"hosts": ["127.0.0.1.example.com:80"]}, 403),
        ("/data?token=TOKEN", {"hosts": ["localhost:80@example.com"]}, 403),
        ("/data?token=TOKEN", {"hosts": ["localhost", "example.com"]}, 403),
        ("/data?token=TOKEN", {"hosts": []}, 403),
        ("/data?token=TOKEN", {"method": "POST"}, 405),
        ("/data?token=TOKEN", {"method": "DELETE"}, 405),
        ("/../server.py?token=TOKEN", {}, 404),
    ],
)
def test_a_refusal_tells_nothing(server, path, more, code):
    status, headers, body = request(server, path, **more)
    assert (status, headers.get_content_type()) == (code, "text/plain")
    assert SECRET not in body
    assert server.token not in body


@pytest.mark.parametrize("host", ["127.0.0.1:8080", "LocalHost:1", "[::1]:9000"])
def test_a_tunnel_may_have_another_port(server, host):
    status, _, body = request(server, "/data?token=TOKEN&cluster=a&history=b", hosts=[host])
    assert (status, body) == (200, f'["{SECRET}","a","b"]')


def test_the_page_may_load_nothing_else(server):
    status, headers, _ = request(server, "/?token=TOKEN")
    policy = dict(rule.split(" ", 1) for rule in headers["Content-Security-Policy"].split("; "))
    assert (status, server.server_address[0]) == (200, "127.0.0.1")
    assert (policy["default-src"], policy["connect-src"], policy["frame-ancestors"]) == ("'none'", "'self'", "'none'")
    assert [word[:8] for word in f"{policy['script-src']} {policy['style-src']}".split()] == ["'sha256-"] * 2
    assert (headers["Referrer-Policy"], headers["Cache-Control"]) == ("no-referrer", "no-store")


def test_idle_connections_do_not_lock_the_browser_out(server):
    with contextlib.ExitStack() as stack:
        address = ("127.0.0.1", server.port)
        idle = [stack.enter_context(socket.create_connection(address, 5)) for _ in range(CONNECTIONS_MAX + 1)]
        assert idle[0].recv(1) == b""
        assert request(server, "/data?token=TOKEN")[0] == 200


@pytest.fixture
def watched(orders, monkeypatch):
    """A board with short pauses, on a healthy cluster."""
    for name in ("STATUS_SECONDS", "CHECK_SECONDS", "RETRY_SECONDS"):
        monkeypatch.setattr(watch, name, 0.02)
    monkeypatch.setattr(watch, "PREDICTION_SECONDS", 600)
    monkeypatch.setattr(board, "INVENTORY_SECONDS", 0.02)
    orders.serve(healthy())
    orders.everyone("GET /v1/history", (200, [HistoryEntry(index=7, at_ms=0, kind="admit", epoch=1, by="raftctl")]))
    for name in orders.controllers:
        orders.everyone(f"GET /v1/explain?member={name}", (200, Explanation(name, "data", True, ())))
    with contextlib.closing(board.Board(Selection(orders.inventory, timeout=30))) as made:
        yield made


def wait_for_shown(watched, condition):
    return wait_until(lambda: (shown := watched.page("", "").shown) and condition(shown) and shown, what="the page")


def asked(orders, what):
    return [name for name, one in orders.controllers.items() for key, _ in one.requests if key.startswith(what)]


def test_history_and_predictions_are_not_asked_in_every_round(orders, watched):
    assert asked(orders, "") == [], "without a browser it asks nobody"
    shown = wait_for_shown(watched, lambda shown: shown.history.items and shown.losses.members)
    rounds = len(asked(orders, "GET /v1/member"))
    wait_until(lambda: len(asked(orders, "GET /v1/member")) > rounds + 6, what="two more rounds")
    assert (asked(orders, "GET /v1/history"), asked(orders, "GET /v1/explain")) == (["db2"], ["db2"] * 3)
    assert watched.page("", shown.history.version).shown.history.items is None
    assert orders.posts() == []


def test_the_history_stays_when_the_controllers_go_and_predictions_do_not(orders, watched):
    before = wait_for_shown(watched, lambda shown: shown.history.items and shown.losses.members)
    orders.everyone("GET /v1/member", (500, b""))
    shown = wait_for_shown(watched, lambda shown: shown.history.error)
    assert (shown.health, shown.history.items, shown.losses.members) == ("critical", before.history.items, [])


def test_it_follows_new_certificates_and_a_new_inventory(orders, watched):
    credentials = orders.directory / ".raftctl" / "orders"
    shutil.move(credentials, orders.directory / "away")
    wait_for_shown(watched, lambda shown: shown.health == "critical")
    shutil.move(orders.directory / "away", credentials)
    wait_for_shown(watched, lambda shown: shown.health == "ok")
    orders.inventory.write_text("all: [")
    assert wait_until(lambda: (page := watched.page("", "")).errors and page, what="an error").shown.health == "ok"
    orders.add_down("db4")
    wait_for_shown(watched, lambda shown: len(shown.members) == 4)
    assert watched.page("", "").errors == []


def test_a_poll_survives_a_bug_and_ends_without_a_browser(monkeypatch):
    answers, closed = iter([1]), threading.Event()
    made = watch.Poll(lambda _: next(answers), pause_seconds=0.001, closed=closed)
    before = set(threading.enumerate())
    reading = wait_until(lambda: made.latest().error and made.latest(), what="the second answer fails")
    assert reading.value == 1
    (thread,) = [one for one in set(threading.enumerate()) - before if one.name == "web-poll"]
    monkeypatch.setattr(watch, "WANTED_SECONDS", 0)
    made.latest()
    wait_until(lambda: not thread.is_alive(), what="the poll ends")
