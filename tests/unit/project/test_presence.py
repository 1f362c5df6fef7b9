"""An error of the disk never counts as a missing file."""

import ast
import errno
import os
from pathlib import Path

import pytest

import raftctl
from raftctl import presence

PACKAGE = Path(raftctl.__file__).parent
LENIENT = (
    "sandbox/",  # no file of a cluster
    "hosts/programs/",  # these three cannot import raftctl's modules
    "hosts/hook_process.py",
    "hosts/vip_survey.py",
    "mysql/other_engines/tables.py",  # os.DirEntry raises
)
QUESTIONS = (presence.exists, presence.is_file, presence.is_dir)


def test_no_module_asks_pathlib():
    asking = [
        f"{name}:{node.lineno}"
        for path in PACKAGE.rglob("*.py")
        if not (name := str(path.relative_to(PACKAGE))).startswith(LENIENT)
        for node in ast.walk(ast.parse(path.read_text()))
        if isinstance(node, ast.Call) and not node.args
        if getattr(node.func, "attr", "") in {question.__name__ for question in QUESTIONS}
    ]
    assert asking == []


def test_the_answers(tmp_path):
    (tmp_path / "file").touch()
    (tmp_path / "loop").symlink_to("loop")
    answers = {
        name: [question(tmp_path / name) for question in QUESTIONS]
        for name in (".", "file", "file/below", "missing", "loop", "\0")
    }
    assert {name: one for name, one in answers.items() if any(one)} == {
        ".": [True, False, True],
        "file": [True, True, False],
    }


@pytest.mark.parametrize("question", QUESTIONS)
@pytest.mark.parametrize("code", [errno.EIO, errno.EACCES])
def test_an_error_is_raised(tmp_path, monkeypatch, question, code):
    def fail(*_, **__):
        raise OSError(code, os.strerror(code))

    with monkeypatch.context() as broken:
        broken.setattr(os, "stat", fail)
        with pytest.raises(OSError, match=os.strerror(code)):
            question(tmp_path)
