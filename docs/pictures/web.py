"""Take the screenshot of `raftctl web` again: `python -m docs.pictures.web`. Needs Chromium.

Starts a sandbox with a writer and an outside replica, kills the primary's host, and photographs the page."""

from __future__ import annotations

from pathlib import Path

from raftctl.sandbox.base import Target
from tests.support.programs.chromium import chromium
from tests.support.programs.outside_replica import outside_replica
from tests.support.programs.web import start_web
from tests.support.stage import CALM, start_stage
from tests.support.waiting import wait_until


def main() -> None:
    with (
        chromium() as browser,
        start_stage(namespaces=False, settings=CALM) as stage,
        start_web(stage.sandbox.inventory) as web,
        outside_replica(stage, None, semi_sync=False, applies=False) as outsider,
        stage.writing(),
    ):
        browser.screen(1280, 800, scale=1.5)
        browser.open(web.url)
        browser.wait_for_element('[data-health="ok"]')
        old = stage.healthy_primary()
        stage.sandbox.kill(old, Target.HOST)
        outsider.point_to(str(stage.wait_new_primary(old).primary))
        for selector in ('[data-phase="first-write"]', ".outsider", '[data-health="degraded"]'):
            browser.wait_for_element(selector)
        wait_until(
            lambda: f"no report from {old}" in browser.all("#losses")[0], what="the leader misses it", timeout=60
        )
        browser.click('[data-only="true"]')
        browser.wait_for_element("#page:not(.stale) [data-lost]")
        browser.screenshot(Path(__file__).with_name("web.png"), down_to=".columns")


if __name__ == "__main__":
    main()
