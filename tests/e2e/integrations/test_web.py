"""The page in Chromium follows a real cluster through an incident, without a reload."""

from __future__ import annotations

import os
import shlex
from pathlib import Path

from raftctl.sandbox.base import Target
from tests.support.program import run_program
from tests.support.programs.chromium import Browser, chromium
from tests.support.programs.outside_replica import USER, outside_replica
from tests.support.programs.web import start_web
from tests.support.stage import CALM, Stage, start_stage
from tests.support.waiting import wait_until


def keep_picture(browser: Browser, name: str) -> None:
    """With RAFTCTL_SCREENSHOTS=DIR, save each stage for a person to look at."""
    if directory := os.environ.get("RAFTCTL_SCREENSHOTS"):
        browser.screenshot(Path(directory, f"{name}.png"))


def wait_for_agreement(browser: Browser, stage: Stage, name: str) -> None:
    def agrees() -> bool:
        status = stage.status()
        shown = browser.all("#health", "dataset.health"), sorted(browser.all("[data-code]", "dataset.code"))
        return shown == ([status.health], sorted(issue.code for issue in status.issues))

    wait_until(agrees, what=f"{name}: page and status have the same health and issues", timeout=60)
    keep_picture(browser, name)


def test_the_page_follows_an_incident(distribution):
    with (
        chromium() as browser,
        start_stage(namespaces=False, settings=CALM) as stage,
        start_web(stage.sandbox.inventory) as web,
    ):
        old = stage.healthy_primary()
        browser.open(web.url)
        browser.evaluate("window.loadedOnce = true")
        with outside_replica(stage, "db3", semi_sync=False, applies=False):
            browser.wait_for_element(f'li:has([data-node="db3"]) .outsider[data-node="{USER}"]')
            browser.wait_for_element(f'[data-lost="{old}"][data-serving="true"]:not([data-promoted=""])')
            wait_for_agreement(browser, stage, "1-healthy")

        with stage.writing() as writer:
            stage.sandbox.kill(old, Target.HOST)
            new = stage.wait_new_primary(old).primary
            assert writer.wait_for(20, 60)
        browser.wait_for_element(f'.root [data-node="{new}"][data-state="primary"]')
        browser.wait_for_element(f'[data-node="{old}"][data-state="unreachable"]')
        browser.wait_for_element('[data-change="failover"][data-outcome="complete"] [data-phase="open"]')
        browser.wait_for_element(f'[data-lost="{new}"][data-serving="false"]')
        wait_for_agreement(browser, stage, "2-failed-over")
        browser.click(f'[data-member="{old}"] [data-copy^="raftctl member remove"]')
        browser.wait_for_element(".toast code")
        program, *arguments = shlex.split(browser.evaluate("navigator.clipboard.readText()"))
        done = run_program(*arguments, "--dry-run", timeout=60, cwd=Path("/"))
        assert (program, done.returncode) == ("raftctl", 0), done

        stage.sandbox.start(old, Target.HOST)
        stage.verify(writer)
        stage.make_primary(old)
        browser.wait_for_element('[data-change="switchover"][data-outcome="complete"]')
        wait_for_agreement(browser, stage, "3-switched-back")

        for name in stage.sandbox.layout.names:
            stage.sandbox.kill(name, Target.WATCHDOG, restart=False)
            stage.sandbox.kill(name, Target.CONTROLLER)
        browser.wait_for_element('#health[data-health="critical"]')
        wait_until(lambda: browser.all('#members [data-label="Reached via"]') == ["direct"] * 3, what="MySQL answers")
        browser.wait_for_element("#history .notice")
        assert browser.all("[data-change]", "dataset.change") == ["switchover", "failover"], "it keeps the history"
        wait_for_agreement(browser, stage, "4-no-controllers")

        assert web.stop() == 0
        browser.wait_for_element("#stale")
        keep_picture(browser, "5-stale")
        assert browser.evaluate("window.loadedOnce")
        assert browser.errors == []
        origin = web.url.partition("?")[0]
        assert [url for url in browser.requests if not url.startswith((origin, "data:"))] == []
