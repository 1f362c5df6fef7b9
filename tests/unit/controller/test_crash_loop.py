from __future__ import annotations

from types import SimpleNamespace

from raftctl.controller.process import crash_loop


def test_only_a_loop_is_slowed_down(tmp_path, monkeypatch):
    passed = []
    monkeypatch.setattr(crash_loop, "time", SimpleNamespace(monotonic=lambda: sum(passed), sleep=passed.append))

    def pause_after(life_seconds):
        passed.append(life_seconds)
        before = sum(passed)
        monkeypatch.setenv(crash_loop.STARTS_VARIABLE, str(tmp_path / "starts"))
        crash_loop.wait_if_looping("run")
        return sum(passed) - before

    (tmp_path / "starts").write_text("torn")
    assert [pause_after(45) for _ in range(12)] == [0, 0, 0, 0, 0, 1, 2, 4, 8, 16, 20, 20]
    assert pause_after(61) == 0
