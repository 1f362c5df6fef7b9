"""Only files from before the last CLONE are removed."""

import os

import pytest

from raftctl.mysql.data_directory import remove_clone_leftovers, remove_stale_doublewrite, remove_unlisted_copies
from raftctl.mysql.observe.files import ServerFiles


def test_a_saved_file_goes_only_if_mysql_could_not_start_with_it(tmp_path):
    data, undo = tmp_path / "data", tmp_path / "undo"
    (data / "#clone").mkdir(parents=True)
    undo.mkdir()
    files = ServerFiles(str(data), "", "", os.geteuid())
    stale = [data / "ibdata1.#clone_save", undo / "undo_001.#clone_save"]
    kept = [data / "ibdata1", data / "ibdata1.#clone", undo / "undo_001", undo / "undo_001.#clone"]
    kept += [data / "mysql.ibd.#clone", data / "mysql.ibd.#clone_save"]  # a start was interrupted between two renames
    kept += [data / "ib_buffer_pool", data / "ib_buffer_pool.#clone_save"]  # needed to roll back
    for path in stale + kept:
        path.touch()
    assert remove_clone_leftovers(files) == []

    (data / "#clone/#replace_files").write_bytes(b"./ibdata1\n./mysql.ibd\nib_buffer_pool\n\0\0\0")
    (data / "#clone/#old_files").write_text(f"{undo}/undo_001\n./ibdata1\n")
    assert remove_clone_leftovers(files) == [str(path) for path in stale]
    assert [path.exists() for path in stale + kept] == [False] * len(stale) + [True] * len(kept)


@pytest.mark.parametrize(
    ("present", "stays"),
    [
        (["#clone/#replace_files", "ibdata1.#clone"], False),
        (["#clone/#replace_files", "ibdata1.#clone", "#clone/#status_in_progress"], True),
        (["#clone/#replace_files", "ibdata1.#clone", "#clone/#status_error"], True),
        (["#clone/#replace_files"], True),
        (["ibdata1.#clone"], True),
    ],
)
def test_doublewrite_files_go_only_before_the_first_start_on_a_finished_clone(tmp_path, present, stays):
    (tmp_path / "#clone").mkdir()
    for name in ("#ib_16384_0.dblwr", *present):
        (tmp_path / name).write_text("./ibdata1\n")
    remove_stale_doublewrite(ServerFiles(str(tmp_path), "", str(tmp_path / "home" / "ibdata1"), os.geteuid()))
    assert (tmp_path / "#ib_16384_0.dblwr").exists() == stays


def test_a_copied_file_goes_only_if_mysql_has_forgotten_it(tmp_path):
    data, link = tmp_path / "data", tmp_path / "link"
    for name in ("#clone", "shop"):
        (data / name).mkdir(parents=True)
    link.symlink_to(data)
    (data / "#clone/#replace_files").write_text(f"./ibdata1\n{link}/undo_001\n")
    forgotten, kept = (
        ["ib_buffer_pool.#clone", "shop/t.ibd.#clone"],
        ["ibdata1.#clone", "undo_001.#clone", "shop/t.ibd"],
    )
    for name in forgotten + kept:
        (data / name).touch()
    remove_unlisted_copies(ServerFiles(str(data), "", str(data / "ibdata1"), os.geteuid()))
    assert [name for name in forgotten + kept if (data / name).exists()] == kept


@pytest.mark.parametrize("is_listed", [True, False])
def test_the_copied_redo_log_goes_only_if_mysql_has_forgotten_it(tmp_path, is_listed):
    for name in ("#clone", "#innodb_redo", "#innodb_redo.#clone"):
        (tmp_path / name).mkdir()
        (tmp_path / name / "#ib_redo0").touch()
    (tmp_path / "#clone/#replace_files").write_text("./#innodb_redo\n" * is_listed)
    remove_unlisted_copies(ServerFiles(str(tmp_path), "", str(tmp_path / "ibdata1"), os.geteuid()))
    assert ((tmp_path / "#innodb_redo.#clone").exists(), (tmp_path / "#innodb_redo").exists()) == (is_listed, True)
