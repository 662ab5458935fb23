"""Which files and folders a `Syncer` syncs."""

import errno
import os
from unittest import mock

import pytest

from pubsub_cluster.system.syncing import Syncer
from tests.support.systems import path_of, replaced_syncs


def synced_by(syncer):
    paths = []
    with replaced_syncs(lambda one: paths.append(path_of(one))):
        syncer.sync()
    return set(paths)


def test_each_new_file_and_name_is_synced_once(tmp_path):
    syncer = Syncer(folder := tmp_path / "folder", left_out=["own"])
    assert not synced_by(syncer)
    for name in ("log", "own"):
        (folder / name).mkdir(parents=True)
        (folder / name / "0").touch()
    os.mkfifo(folder / "pipe")
    (folder / "dangling").symlink_to("nowhere")
    inside = {one for one in synced_by(syncer) if one.is_relative_to(tmp_path)}
    assert inside == {folder / "log/0", folder / "log", folder, tmp_path}
    assert not synced_by(syncer)
    (folder / "log/draft").touch()
    (folder / "log/draft").rename(folder / "log/0")
    assert synced_by(syncer) == {folder / "log/0", folder / "log"}
    assert synced_by(Syncer(folder / "log", top=folder, age_s_max=-60)) == {folder / "log", folder}


def test_a_failed_sync_is_raised_unless_the_file_system_has_none(tmp_path):
    with replaced_syncs(mock.Mock(side_effect=OSError(errno.EINVAL, ""))):
        Syncer(tmp_path).sync()
    with (
        replaced_syncs(mock.Mock(side_effect=OSError(errno.EIO, ""))),
        pytest.raises(OSError, match=tmp_path.name),
    ):
        Syncer(tmp_path).sync()
