"""`make release` needs equal versions in all places, a clean working tree, and every shard passed."""

from __future__ import annotations

import shutil
import subprocess
from pathlib import Path

import pytest

SCRIPT = Path(__file__).parents[3] / ".ci" / "release"
BUILDS = 42
AUTHOR = ("-c", "user.name=ann", "-c", "user.email=ann@example.com", "-c", "commit.gpgsign=false")


def git(directory: Path, *arguments: str) -> None:
    subprocess.run(["git", *AUTHOR, *arguments], cwd=directory, check=True, capture_output=True, timeout=30)


@pytest.fixture
def project(tmp_path: Path) -> Path:
    """A repository that is ready to release 1.2.0."""
    (tmp_path / ".ci").mkdir()
    shutil.copy(SCRIPT, tmp_path / ".ci")
    (tmp_path / "raftctl").mkdir()
    (tmp_path / "raftctl" / "__init__.py").write_text('__version__ = "1.2.0"\n')
    (tmp_path / "CHANGELOG.md").write_text("# Changelog\n\n## [1.2.0] - 2030-01-31\n")
    git(tmp_path, "init", "--quiet")
    git(tmp_path, "add", ".")
    git(tmp_path, "commit", "--quiet", "--message", "Release 1.2.0")
    git(tmp_path, "tag", "v1.2.0")
    return tmp_path


def release(project: Path, pending: str = "") -> str:
    """Return the script's output.

    A program replaces Python: it names the `pending` shards, and ends the script where the build starts."""
    python = project / ".git" / "python"
    python.write_text(f'#!/bin/sh\n[ "$*" = "-m tests.shards pending" ] || exit {BUILDS}\necho {pending}\n')
    python.chmod(0o755)
    done = subprocess.run([project / ".ci" / "release", python], capture_output=True, text=True, timeout=30)
    assert done.returncode == (1 if done.stderr else BUILDS)
    return done.stderr


def commit(project: Path, name: str, text: str) -> None:
    (project / name).write_text(text)
    git(project, "commit", "--quiet", "--all", "--message", "Change a file")
    git(project, "tag", "--force", "v1.2.0")


def test_a_release_that_agrees_is_built(project: Path) -> None:
    assert release(project) == ""


def test_shards_that_have_not_passed_are_refused_and_named(project: Path) -> None:
    assert "have not passed on this code: 3 7." in release(project, pending="3 7")


def test_uncommitted_files_are_refused(project: Path) -> None:
    (project / "forgotten.py").touch()
    assert "the working tree has changes" in release(project)


@pytest.mark.parametrize("title", ["[Unreleased]", "[1.2.0]", "[1.2.01] - 2030-01-31", "[1x2.0] - 2030-01-31"])
def test_a_version_without_a_dated_changelog_section_is_refused(project: Path, title: str) -> None:
    commit(project, "CHANGELOG.md", f"# Changelog\n\n## {title}\n")
    assert "CHANGELOG.md has no section '## [1.2.0] - YYYY-MM-DD'" in release(project)


def test_a_commit_without_the_versions_tag_is_refused(project: Path) -> None:
    git(project, "commit", "--quiet", "--allow-empty", "--message", "One more change")
    git(project, "tag", "v1.2.1")
    assert "this commit has no tag v1.2.0" in release(project)
