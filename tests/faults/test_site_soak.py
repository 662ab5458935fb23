"""A short run of `site_soak`, and its checks."""

import subprocess
import sys

import pytest
import site_soak


@pytest.mark.cluster
def test_the_mails_equal_those_of_the_model():
    # It is a process of its own, which can enter a mount namespace.
    command = [sys.executable, site_soak.__file__, "--users=200", "--days=9", "--restarts=1"]
    done = subprocess.run(command, capture_output=True, text=True, timeout=600)
    assert done.returncode == 0, done.stderr
    counts = done.stdout.splitlines()[-1].removeprefix("right: ").split(", ")
    happened = {name for count, name in (one.split(" ", 1) for one in counts) if count != "0"}
    assert happened >= {"mails", "instant notifications", "dead letters", "restarts"}
    assert happened >= {"leavers", "scrubs", "starts from a backup"}


@pytest.mark.parametrize("versions", [[], [1, 1], [2]], ids=["missing", "repeated", "outdated"])
def test_a_wrong_mail_is_found(versions):
    with pytest.raises(site_soak.Violation):
        site_soak.compare("mail", [("ann", "bike", one, ()) for one in versions], [("ann", "bike", 1, ())])


def test_steady_growth_is_found_and_a_spike_is_not():
    days = [{"outbox": 40 + 2 * day, "disk": 900 if day == 8 else 100} for day in range(9)]
    assert site_soak.growth(days) == ["outbox grew from 42 to 54 MiB"]
