"""A short run of `site_soak`, and its checks."""

import pytest
import site_soak


@pytest.mark.cluster
@pytest.mark.long
def test_the_mails_equal_those_of_the_model(tmp_data_dir):
    counts = site_soak.run(tmp_data_dir, users=200, days=9, restarts=1)
    assert all(counts[name] for name in ("mails", "instant notifications", "dead letters", "restarts"))


@pytest.mark.parametrize("versions", [[], [1, 1], [2]], ids=["missing", "repeated", "outdated"])
def test_a_wrong_mail_is_found(versions):
    with pytest.raises(site_soak.Violation):
        site_soak.compare("mail", [("ann", "bike", one, ()) for one in versions], [("ann", "bike", 1, ())])


def test_steady_growth_is_found_and_a_spike_is_not():
    days = [{"outbox": 40 + 2 * day, "disk": 900 if day == 8 else 100} for day in range(9)]
    assert site_soak.growth(days) == ["outbox grew from 42 to 54 MiB"]
