"""The comparison with a release fails for each lost match that has no reason of its own."""

from answer import matches_of
from answer_inputs import Suite, generated_searches
from compare_answers import Match, faults_of, only_in

LOST = Match("generated english", "iphone -6", "{}", "iPhone, 6.1 inch")
REASON = {"suite": "generated", "rule": r"-\d", "count": 1, "reason": "a correction"}


def test_a_rule_that_misses_or_is_refused_loses_its_matches():
    suite = Suite("s", ['t = "a"', "t ="], [{"t": "a"}, {"t": "b"}])
    lost = only_in([[0, 1], [0]], matches_of(suite._asdict()), suite)
    assert [(one.rule, one.event) for one in lost] == [('t = "a"', "b"), ("t =", "a")]


def test_reasons_must_fit_exactly():
    def faults(lost, suite=LOST.suite):
        return "".join(faults_of(lost, [REASON], [suite]))

    assert not faults([LOST])
    assert "no reason" in faults([LOST, LOST._replace(rule="iphone")])
    assert "2 lost matches, not 1" in faults([LOST, LOST])
    assert "0 lost matches, not 1" in faults([])
    assert not faults([], suite="tables csv"), "the reason's suite was skipped"


def test_searches_are_generated_alike_each_time_in_twelve_languages():
    suites = list(generated_searches())
    assert sum(one.name.startswith("generated") for one in suites) == 12 and suites == list(
        generated_searches()
    )
