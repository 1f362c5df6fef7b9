"""`raftctl web` as a program, and its page in Chromium, on controllers that return recorded answers."""

from __future__ import annotations

import json
import os
import signal
from urllib.parse import urlsplit

import pytest
import yaml

from raftctl.cluster.comparisons import Round
from raftctl.cluster.state import HistoryEntry, Pause
from raftctl.planner.prediction.explanation import Explanation
from raftctl.reports.facts import MySQLState
from raftctl.reports.observation import Reader
from tests.support.builders.backup_reports import HOUR, NOW, with_backups
from tests.support.builders.fake_controllers import fake_cluster, make_credentials
from tests.support.builders.fake_fleet import fake_fleet
from tests.support.builders.member_facts import healthy, replace, with_mysql, with_mysql_state, with_state
from tests.support.builders.zoned_facts import answers_in, zoned
from tests.support.program import run_program
from tests.support.programs.chromium import chromium
from tests.support.programs.sshd import sshd
from tests.support.programs.web import start_web
from tests.support.waiting import wait_until

MARKUP = '</script><img src=x onerror="window.ran=1"><b id="injected">' + "x" * 200


@pytest.fixture(scope="module")
def one_browser():
    with chromium() as started:
        yield started


@pytest.fixture
def browser(one_browser):
    one_browser.screen(1280, 800)
    one_browser.errors.clear()
    yield one_browser
    one_browser.open("about:blank")


@pytest.fixture
def orders(tmp_path):
    with fake_cluster(tmp_path, make_credentials()) as cluster:
        yield cluster


def test_it_prints_its_address_and_ends_with_ctrl_c(orders):
    orders.serve(healthy())
    with start_web(orders.inventory) as web:
        assert web.wait_for_shown(bool)["health"] == "ok"
        second = run_program("-i", str(orders.inventory), "web", "--port", str(urlsplit(web.url).port), timeout=60)
        assert (second.returncode, second.stdout, "--port" in second.stderr) == (1, "", True)
        assert web.stop() == 0
        assert web.url.partition("token=")[2] not in web.errors.read_text()


@pytest.mark.parametrize("flags", [["--port", "65536"], ["-c", "invoices"]])
def test_bad_usage_serves_nothing(orders, flags):
    orders.add_down("db1")
    done = run_program("-i", str(orders.inventory), "web", *flags, timeout=60)
    assert (done.returncode, done.stdout) == (2, "")


def serve(orders, answers, *, text="as recorded"):
    orders.serve(answers)
    begin = HistoryEntry(index=1, at_ms=1000, kind="begin-failover", epoch=2, by=text, why=text, before="db3")
    orders.everyone("GET /v1/history", (200, [begin, replace(begin, index=2, kind=text, member=text)]))
    for name in answers:
        orders.everyone(f"GET /v1/explain?member={name}", (200, Explanation(name, "data", True, (text,))))


@pytest.fixture
def full_of_markup(orders):
    answers = with_state(healthy(), paused=Pause(f"{MARKUP} \u202e `raftctl failover`", MARKUP, 1000))
    answers["db3"] = with_mysql_state(answers["db3"], MySQLState.DOWN, error=MARKUP)
    mysql = answers["db2"].report.mysql
    seen = replace(mysql.observation, readers=(Reader(1, MARKUP, MARKUP),))
    answers["db2"] = with_mysql(answers["db2"], replace(mysql, observation=seen), note=MARKUP)
    serve(orders, with_backups(answers), text=MARKUP)
    with start_web(orders.inventory) as web:
        yield web


def open_all(browser, web):
    browser.open(web.url)
    browser.wait_for_element("[data-lost]")
    browser.click("[data-toggle]")
    browser.wait_for_element(".steps")


def test_text_from_servers_and_users_stays_text(browser, full_of_markup):
    open_all(browser, full_of_markup)
    for section in ("problems", "activity", "topology", "history", "losses", "clusters"):
        assert MARKUP in browser.all(f"#{section}")[0], section
    assert "\\u202e" in browser.all("#problems")[0]
    assert (browser.all("img, #injected"), browser.evaluate("window.ran"), browser.errors) == ([], None, [])
    assert {text.split()[1] for text in browser.all(".command")} == {"logs", "resume"}


def test_it_says_which_zones_can_be_lost(browser, orders):
    serve(orders, answers_in(zoned([MARKUP, MARKUP, "b"])))
    browser.screen(320, 800)
    with start_web(orders.inventory) as web:
        open_all(browser, web)
        assert browser.all('[data-can-be-lost="false"]', "dataset.zone") == [MARKUP]
        assert browser.all('[data-can-be-lost="true"]', "dataset.zone") == ["b"]
        assert (browser.all("img, #injected"), browser.errors) == ([], [])
        assert browser.evaluate("document.documentElement.scrollWidth") <= 320


def test_the_last_backup_is_in_the_browsers_time(browser, full_of_markup):
    open_all(browser, full_of_markup)
    (shown,) = browser.all('[data-figure="Last backup"] b')
    assert shown[-8:] == browser.evaluate(f"new Date({1000 * (NOW - HOUR)}).toTimeString()")[:8]


def test_backticks_in_a_prediction_mark_code_that_is_still_text(browser, orders):
    serve(orders, healthy(), text=f"run `raftctl force-members`, not `{MARKUP}`; a single ` stays")
    with start_web(orders.inventory) as web:
        open_all(browser, web)
        assert browser.all('[data-lost="db1"] li') == [f"run raftctl force-members, not {MARKUP}; a single ` stays"]
        assert browser.all('[data-lost="db1"] code') == ["raftctl force-members", MARKUP]
        assert (browser.all("img, #injected, #losses [data-copy]"), browser.errors) == ([], [])


@pytest.mark.parametrize("width", [320, 390, 768, 1024])
def test_nothing_is_wider_than_the_screen(browser, full_of_markup, width):
    browser.screen(width, 800)
    open_all(browser, full_of_markup)
    assert max(browser.all("#page *", "getBoundingClientRect().right")) <= width
    assert browser.evaluate("document.documentElement.scrollWidth") <= width


def test_it_follows_the_dark_mode_of_the_system(browser, full_of_markup):
    def brightness(part):
        colour = browser.evaluate(f"getComputedStyle(document.body).{part}")
        return sum(map(int, colour.removeprefix("rgb(").removesuffix(")").split(",")))

    open_all(browser, full_of_markup)
    assert brightness("color") < brightness("backgroundColor")
    browser.screen(1280, 800, dark=True)
    assert brightness("color") > brightness("backgroundColor")


def test_the_policy_refuses_markup_and_other_addresses(browser, full_of_markup):
    open_all(browser, full_of_markup)
    assert browser.evaluate("try { document.body.innerHTML = '<p>' } catch (error) { error.name }") == "TypeError"
    other = full_of_markup.url.replace("127.0.0.1", "localhost")
    refused = "new Promise((tell) => addEventListener('securitypolicyviolation', (one) => "
    refused += f"one.effectiveDirective == 'connect-src' && tell(one.blockedURI), fetch('{other}').catch(() => 0)))"
    assert browser.evaluate(refused) == other


def test_an_update_keeps_selected_text_and_open_steps(browser, full_of_markup):
    open_all(browser, full_of_markup)
    browser.evaluate("getSelection().selectAllChildren(document.querySelector('h1'))")
    asked = len(browser.requests)
    wait_until(lambda: browser.all("h1") and len(browser.requests) > asked + 2, what="two updates")
    assert [browser.evaluate("getSelection().toString()")] == browser.all("h1")
    assert browser.all(".steps")


def test_it_is_stale_while_raftctl_hangs_and_after_a_restart(browser, orders):
    serve(orders, healthy())
    with start_web(orders.inventory) as web:
        browser.open(web.url)
        browser.wait_for_element('[data-health="ok"]')
        os.kill(web.running.pid, signal.SIGSTOP)
        try:
            browser.wait_for_element('#page:has(#stale) [data-health="stale"]')
            assert browser.evaluate("document.title").startswith("stale")
        finally:
            os.kill(web.running.pid, signal.SIGCONT)
        browser.wait_for_element('#page:not(:has(#stale)) [data-health="ok"]')
    (ended,) = browser.wait_for_element("#stale")
    with start_web(orders.inventory, "--port", str(urlsplit(web.url).port)):
        wait_until(lambda: "restarted" in browser.all("#stale")[0], what=f"another reason than: {ended}")


def test_it_is_stale_while_a_round_hangs(browser, orders):
    serve(orders, healthy())
    with start_web(orders.inventory, "--timeout", "10m", "--via", "api") as web:
        browser.open(web.url)
        browser.wait_for_element('[data-health="ok"]')
        reply, goes_on = orders.controllers["db3"].replies["GET /v1/member"], []
        orders.controllers["db3"].replies["GET /v1/member"] = lambda _: wait_until(
            lambda: goes_on and reply, what="the test goes on", timeout=90
        )
        browser.wait_for_element("#stale")
        goes_on.append(True)
        browser.wait_for_element('[data-health="ok"]')


def test_it_starts_with_the_worst_cluster_and_opens_another(browser, orders):
    serve(orders, healthy())
    document = yaml.safe_load(orders.inventory.read_text())
    never_bootstrapped = {"pay1": {"ansible_host": "127.0.0.1", "ansible_connection": "local"}}
    document["all"]["children"]["payments"] = {"vars": {"raftctl": {}}, "hosts": never_bootstrapped}
    orders.inventory.write_text(yaml.safe_dump(document))
    with start_web(orders.inventory) as web:
        browser.open(web.url)
        browser.wait_for_element('[data-code="quorum-unknown"]')
        assert browser.all("#clusters a") == ["payments", "orders"]
        advice = [f"raftctl {one} -i {orders.inventory} -c payments" for one in ("bootstrap", "access recover")]
        assert browser.all(".command", "dataset.copy") == advice
        browser.click('a[href="#orders"]')
        browser.wait_for_element('#page:has([data-change]) [data-health="ok"]')
        browser.evaluate("history.back()")
        browser.wait_for_element('#page:not(:has([data-change])) [data-code="quorum-unknown"]')
    assert browser.errors == []


@pytest.fixture
def fleet(tmp_path):
    with fake_fleet(tmp_path) as made:
        yield made


@pytest.mark.parametrize("address", ["", "#unknown"])
def test_it_opens_on_a_dead_site_beside_a_healthy_cluster_and_a_typo(browser, fleet, address):
    fleet.add("billing")
    fleet.add("typo")
    fleet.groups["typo"]["vars"]["raftctl"] = {"durabilty": "all"}
    fleet.add_silent("shop")
    order = [one["cluster"] for one in json.loads(fleet.raftctl("status", "-o", "json", timeout="6s").stdout)]
    with start_web(fleet.inventory(), "--timeout", "6s") as web:
        browser.open(web.url + address)
        browser.wait_for_element('[data-health="critical"]')
        assert (browser.evaluate("location.hash"), len(browser.all("#missing"))) == ("#shop", len(address) > 0)
        assert browser.all("#clusters a") == order == ["shop", "typo", "billing"]
        assert browser.all("main > *", "id")[:2] == ["clusters", "health"]
        assert all(age.split()[0].isdigit() for age in browser.all('#clusters [data-label="Age"]'))
        cells = '#clusters [data-label="Problem"] > span'
        assert max(browser.all(cells, "scrollWidth - one.parentNode.clientWidth")) <= 0
    assert browser.errors == []


def test_a_large_fleet_leaves_the_open_cluster_on_the_first_screen(browser, fleet):
    fleet.add("billing")
    for number in range(12):
        fleet.add_stopped(f"shop-{number}")
    with start_web(fleet.inventory()) as web:
        browser.open(f"{web.url}#billing")
        browser.wait_for_element('[data-health="ok"]')
        wait_until(lambda: "12" in browser.all("header button")[0].split(), what="all answers")
        assert "billing" in browser.all("#clusters a")
        assert browser.all("h1", "getBoundingClientRect().bottom")[0] < 800
        browser.click("[data-all]")
        assert len(browser.all("#clusters a")) == 13


def test_the_end_of_a_pause_and_the_last_comparison_are_in_the_browsers_time(browser, orders):
    answers, at_ms = healthy(), 1_900_000_000_000  # 2030-03-17T17:46:40Z
    last = Round(began_ms=at_ms + 1000, tables=3)
    compared = replace(answers["db1"].state.comparisons, equal_ms=last.began_ms, last_round=last)
    serve(orders, with_state(answers, paused=Pause("patching", "eve", 1000, at_ms), comparisons=compared))
    browser.call("Emulation.setTimezoneOverride", timezoneId="Asia/Shanghai")
    try:
        with start_web(orders.inventory) as web:
            open_all(browser, web)
            for part in ('[data-code="paused"]', "#clusters"):
                assert "2030-03-18 01:46:40" in browser.all(part)[0]
            assert "2030-03-18 01:46:41" in browser.all(".remark")[0]
    finally:
        browser.call("Emulation.setTimezoneOverride", timezoneId="")


def test_everything_arrives_through_ssh(browser, orders, tmp_path):
    serve(orders, healthy())
    with sshd(tmp_path / "sshd") as running:
        document = yaml.safe_load(orders.inventory.read_text())
        for host in document["all"]["children"]["orders"]["hosts"].values():
            host.update(ansible_connection="ssh", ansible_port=running.port)
            host["ansible_ssh_common_args"] = f"-F {running.config}"
        orders.inventory.write_text(yaml.safe_dump(document))
        with start_web(orders.inventory, "--via", "ssh") as web:
            open_all(browser, web)
            assert browser.all('#members [data-label="Reached via"]') == ["ssh"] * 3
