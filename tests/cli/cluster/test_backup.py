"""``backup`` notices when a local cluster has written to a folder of its own."""

from unittest import mock

import pytest
from click.testing import CliRunner

from pubsub_cluster.cli.main import cli


@pytest.mark.parametrize("has_older", [False, True])
@pytest.mark.parametrize("is_visible", [False, True])
def test_an_invisible_backup_fails(tmp_path, has_older, is_visible):
    file, draft = tmp_path / "backup", tmp_path / "draft"
    if has_older:
        file.touch()

    def write(*_, **__):
        draft.touch()
        if is_visible:
            draft.replace(file)
        return {"subscriptions": 1, "version": 1, "queues": 0, "accounts": 0, "not_included": []}

    with mock.patch("pubsub_cluster.cli.common.connect_client") as connect:
        connect.return_value.__enter__.return_value.backup = write
        done = CliRunner().invoke(cli, ["backup", str(file), "--rules-only"])
    assert (done.exit_code, "not visible here" in done.stderr) == ((0, False) if is_visible else (1, True))
