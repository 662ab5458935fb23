"""Socket directories are private, owned by the user and not links; socket paths fit the length limit."""

import os
import stat
from pathlib import Path

import pytest

from pubsub_cluster.base.errors import StartError
from pubsub_cluster.protocol import paths
from tests.support.systems import path_of, replaced_syncs


def test_default_data_dir_follows_the_environment(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.delenv(paths.DATA_DIR_VARIABLE, raising=False)
    assert paths.default_data_dir() == tmp_path / ".local" / "state" / "pubsub-cluster"
    monkeypatch.setenv(paths.DATA_DIR_VARIABLE, "~/elsewhere")
    assert paths.default_data_dir() == tmp_path / "elsewhere"


def test_a_new_directory_is_private_whatever_the_umask(tmp_path: Path) -> None:
    for umask in (0o000, 0o022, 0o277):
        previous = os.umask(umask)
        try:
            made = paths.ensure_private_dir(tmp_path / f"data-{umask:o}")
        finally:
            os.umask(previous)
        assert stat.S_IMODE(made.lstat().st_mode) == 0o700
        assert paths.ensure_private_dir(made) == made


def test_an_open_directory_is_refused_with_the_command_that_closes_it(tmp_path: Path) -> None:
    target = tmp_path / "open"
    target.mkdir(mode=0o755)
    (target / "file").touch()
    with pytest.raises(StartError, match="chmod 700") as caught:
        paths.ensure_private_dir(target)
    assert (caught.value.seen, caught.value.limit) == ("0755", "0700")


def test_a_link_and_a_file_are_refused(tmp_path: Path) -> None:
    real = paths.ensure_private_dir(tmp_path / "real")
    (tmp_path / "link").symlink_to(real)
    (tmp_path / "file").write_text("")
    with pytest.raises(StartError, match="symbolic link"):
        paths.ensure_private_dir(tmp_path / "link")
    with pytest.raises(StartError, match="not a directory"):
        paths.ensure_private_dir(tmp_path / "file")
    with pytest.raises(StartError, match="cannot be created"):
        paths.ensure_private_dir(tmp_path / "file" / "below")


def test_another_users_directory_is_refused(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    target = paths.ensure_private_dir(tmp_path / "data")
    monkeypatch.setattr(os, "getuid", lambda: target.lstat().st_uid + 1)
    with pytest.raises(StartError, match="another user"):
        paths.ensure_private_dir(target)


def test_a_long_data_directory_has_a_short_socket_path(tmp_path: Path) -> None:
    short = tmp_path / "d"
    long = tmp_path / ("long-" * 20) / ("name-" * 20)
    assert paths.socket_path("/x", "client.sock") == Path("/x/client.sock")
    found = paths.socket_path(long)
    try:
        assert len(os.fsencode(found)) <= paths.SOCKET_PATH_SIZE_BYTES_MAX
        assert stat.S_IMODE(found.parent.lstat().st_mode) == 0o700
        assert found == paths.socket_path(str(long) + "/"), "the same for every spelling of the directory"
        assert paths.socket_path(short / ("other-" * 20)).parent != found.parent
        assert paths.client_endpoint(long) == f"ipc://{found}"
    finally:
        found.parent.rmdir()
        paths.socket_path(short / ("other-" * 20)).parent.rmdir()


def test_a_socket_name_that_cannot_fit_is_refused(tmp_path: Path) -> None:
    with pytest.raises(StartError, match="too long"):
        paths.socket_path(tmp_path, "n" * 120)


def test_an_empty_directory_is_made_private_unless_it_is_sticky(tmp_path: Path) -> None:
    tmp_path.chmod(0o755)
    assert paths.ensure_private_dir(tmp_path).stat().st_mode & 0o777 == 0o700
    tmp_path.chmod(0o1777)
    with pytest.raises(StartError, match="private directory"):
        paths.ensure_private_dir(tmp_path)


def test_each_new_directory_is_synced_into_its_parent(tmp_path: Path) -> None:
    synced: list[Path] = []
    with replaced_syncs(lambda descriptor: synced.append(path_of(descriptor))):
        for _ in range(2):
            paths.ensure_private_dir(tmp_path / "new" / "data")
    assert synced == [tmp_path, tmp_path / "new"]


@pytest.mark.parametrize("mode", [0o2770, 0o750])
def test_a_directory_that_only_the_users_group_can_enter_is_made_private(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture, mode: int
) -> None:
    (tmp_path / "index.html").touch()
    tmp_path.chmod(mode)
    with pytest.raises(StartError, match="chmod 700"):
        paths.ensure_private_dir(tmp_path)
    assert stat.S_IMODE(tmp_path.stat().st_mode) == mode, "it is not a cluster's"
    (tmp_path / "catalogue.sqlite").touch()
    group = tmp_path.stat().st_gid
    monkeypatch.setattr(os, "getgid", lambda: group + 1)
    monkeypatch.setattr(os, "getgroups", list)
    with pytest.raises(StartError, match="chmod 700"):
        paths.ensure_private_dir(tmp_path)
    monkeypatch.setattr(os, "getgroups", lambda: [group])
    assert stat.S_IMODE(paths.ensure_private_dir(tmp_path).stat().st_mode) == 0o700
    assert f"changed the mode of {tmp_path}" in caplog.text
