"""The kernel decides every real pattern on every real text, as RE2 does."""

from collections import Counter

import pytest

from benchmarks.peers.fetch import USER_AGENTS, user_agents
from pubsub_cluster.workers.kernels.strings.like import FAILS, HOLDS
from tests.support.regex_fuzz import compare
from tests.support.shared_data import needs_data


@pytest.mark.slow
@needs_data(USER_AGENTS)
def test_the_patterns_of_user_agents_agree_with_re2():
    patterns, texts = user_agents()
    found = sum((compare(pattern, False, texts) for pattern in patterns), Counter())
    assert found[HOLDS] + found[FAILS] == len(patterns) * len(texts)
