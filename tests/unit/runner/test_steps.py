"""What the runner plans, skips, does and undoes."""

from __future__ import annotations

from unittest.mock import Mock

import pytest

from raftctl.errors import RaftctlError
from raftctl.runner.steps import Runner, Step, plan_of


class Log(list):
    def step(self, name, error=None, **more):
        def do():
            self.append(name)
            if error:
                raise error

        return Step(do, **{"plan": [name], "undo": lambda _: self.append(f"undo {name}"), **more})


def test_what_is_done_is_not_planned_shown_or_repeated():
    log = Log()
    steps = [log.step("a", description="A", is_done=lambda: True), log.step("b", description="B")]
    assert (plan_of(steps), log) == (["b"], [])
    Runner().run(steps, log.append)
    assert log == ["B", "b"]


@pytest.mark.parametrize("error", [RaftctlError("no"), KeyboardInterrupt()])
def test_steps_are_undone_in_reverse_up_to_the_point_of_no_return(error):
    log = Log()

    def further():
        yield log.step("skipped", is_done=lambda: True)
        yield log.step(f"after {log[-1]}", error)

    with pytest.raises(type(error)):
        Runner().run([log.step("a"), log.step("b", is_final=True), Step(further), log.step("c")], print)
    assert log == ["a", "b", "after b", "undo after b", "undo b"]


def test_an_undo_that_fails_ends_the_undoing_and_is_shown_after_ctrl_c():
    log, shown = Log(), []
    steps = [log.step("a"), log.step("b", KeyboardInterrupt(), undo=Mock(side_effect=RaftctlError("no")))]
    with pytest.raises(KeyboardInterrupt) as raised:
        Runner().run(steps, shown.append)
    assert (log, shown) == (["a", "b"], raised.value.__notes__)


def test_without_the_lock_no_step_begins_and_none_is_undone():
    log = Log()
    lock = Mock(require=Mock(side_effect=[None, RaftctlError("lost")]), is_lost=lambda: True)
    with pytest.raises(RaftctlError):
        Runner(lock).run([log.step("a"), log.step("b")], print)
    assert log == ["a"]
