"""The claims of LESUB (Fabret et al., 2000), paraphrased, with pass criteria.

Our copy of the paper lacks all digits and most symbols, so the claims are qualitative and the sizes are
ours (`papers.lesub.workloads`).
"""

from pubsub_cluster.papers.common.experiments.outcome import Claim

CLAIMS: dict[str, Claim] = {
    "LESUB-01": Claim(
        "algorithms",
        "All eight matchers give the same result: naive, fair predicate, Gough, equality preferred, "
        "quarantining, Hanson, Aguilera and Neon",
        "E: all equal brute force on LESUB, T4 and W0, small",
    ),
    "LESUB-02": Claim(
        "naive algorithm",
        "In the worst case, the naive matcher evaluates every predicate of every subscription",
        "C: evaluations <= predicates of all subscriptions, for each event; it stops at the first false one",
    ),
    "LESUB-03": Claim(
        "fair predicate",
        "Each distinct predicate is stored and evaluated once; comparisons equal subscriptions, and "
        "additions and comparisons are the main cost",
        "C: additions are the subscriptions of the satisfied predicates, comparisons the subscriptions, "
        "per event; both take more than half the time at the largest size",
    ),
    "LESUB-04": Claim(
        "fair predicate",
        "Satisfied equalities are found in constant (hash) or logarithmic time (search) per attribute, "
        "others in logarithmic time",
        "C: probes <= attributes of the event x (log2 n + 1) per comparison, n its predicates",
    ),
    "LESUB-05": Claim(
        "fair predicate",
        "One satisfied predicate implies others, as price < 10 implies price < 20",
        "E: the satisfied predicates of an attribute and comparison are a prefix or suffix of the sorted "
        "constants",
    ),
    "LESUB-06": Claim(
        "fair predicate",
        "Insertion and removal are incremental",
        "E: the structure after insertion and removal equals that before; C: only the subscription's own "
        "predicates are touched",
    ),
    "LESUB-07": Claim(
        "Gough",
        "Gough's tree matches in sublinear time, with one logarithmic search per attribute",
        "C: levels visited <= attributes, comparisons <= attributes x log2 of the subscriptions; S: log-"
        "log slope of time in subscriptions < 0.95",
    ),
    "LESUB-08": Claim(
        "Gough",
        "Gough's tree is fastest, but its size explodes and a change needs a rebuild",
        "S: nodes grow faster than linearly in subscriptions, or exponentially with optional attributes; "
        "R: t(Gough) < t(fair); insertion is a rebuild",
    ),
    "LESUB-09": Claim(
        "Aguilera",
        "Aguilera's tree follows several paths, and needs less space and more time than Gough's",
        "C: nodes <= subscriptions x attributes + 1; nodes(Aguilera) < nodes(Gough); paths >= 1 (dead "
        "ends count); R: t(Aguilera) > t(Gough)",
        correction="Aguilera's tree follows several paths and needs less space, but not more time",
    ),
    "LESUB-10": Claim(
        "Aguilera",
        "With equalities only, Aguilera's expected time is sublinear in the subscriptions",
        "S: log-log slope of visited nodes < 0.95",
    ),
    "LESUB-11": Claim(
        "Aguilera",
        "Inequalities add nodes and levels to Aguilera's tree",
        "S: nodes and visited nodes grow with the share of nonequality predicates, 0 to 0.5",
    ),
    "LESUB-12": Claim(
        "Hanson",
        "Hanson's matcher searches the most selective predicates and evaluates the rest naively",
        "C: evaluations in the second phase <= candidates x (mean predicates - 1); a search takes log2 n "
        "and the output",
    ),
    "LESUB-13": Claim(
        "Hanson",
        "Hanson's matcher can be slow if selectivities are unknown",
        "R: t(least selective predicate indexed) / t(most selective) >= 3",
    ),
    "LESUB-14": Claim(
        "Hanson",
        "Updating Hanson's balanced tree takes polylogarithmic time",
        "S: log-log slope of insertion time in the number of intervals, 1 k to 1 M, < 0.3",
    ),
    "LESUB-15": Claim(
        "Neon",
        "Neon stores a table row per occurrence of a predicate, and can compare two attributes",
        "E: results; C: rows equal the predicates of all subscriptions; only operations of the event's "
        "type are read",
    ),
    "LESUB-16": Claim(
        "equality preferred",
        "Equality preferred makes fewer additions and comparisons than fair predicate, because it does not "
        "count equalities",
        "C: comparisons = partly satisfied + nonequality subscriptions; additions count nonequality "
        "predicates only",
    ),
    "LESUB-17": Claim(
        "equality preferred",
        "There is one cluster per equality schema, and one lookup per relevant cluster",
        "C: lookups of an event = schemas contained in the event's",
    ),
    "LESUB-18": Claim(
        "equality preferred",
        "Equality preferred costs more to update than fair predicate, and less than Gough's tree",
        "S: insertion time fair <= equality preferred < Gough",
    ),
    "LESUB-19": Claim(
        "nonequality quarantining",
        "Nonequality predicates of partly satisfied subscriptions are checked directly; only subscriptions "
        "without equality are counted",
        "C: comparisons = nonequality subscriptions; checks <= nonequality predicates of the partly "
        "satisfied",
    ),
    "LESUB-20": Claim(
        "trade-off",
        "Naive evaluates most, fair predicate stores least, Gough stores most; the two equality algorithms "
        "lie between",
        "S: bytes fair < equality preferred, quarantining < Gough; evaluations of naive > all others",
    ),
    "LESUB-21": Claim(
        "experiments",
        "The equality algorithms beat fair predicate, and quarantining is best",
        "S: t(quarantining) < t(equality preferred) < t(fair) at the largest number of subscriptions; R: "
        "fair / quarantining >= 2",
    ),
    "LESUB-22": Claim(
        "experiments",
        "With unselective equalities, equality preferred can beat quarantining",
        "S: t(equality preferred) < t(quarantining) for some size of the equality domains, the reverse at "
        "large ones",
    ),
    "LESUB-23": Claim(
        "experiments",
        "The naive matcher is far slower than the others",
        "R: naive / quarantining >= 2 at the largest number of subscriptions; our copy has no figure",
    ),
    "LESUB-24": Claim(
        "experiments",
        "All three algorithms get faster as the share of inequalities falls",
        "S: time grows with the ratio for each algorithm; C: satisfied predicates per event grow",
    ),
    "LESUB-25": Claim(
        "experiments",
        "Without inequalities, the two equality algorithms perform the same",
        "R: ratio of their times 0.9 to 1.1; C: identical counters",
    ),
    "LESUB-26": Claim(
        "experiments",
        "With equalities only, time grows slowly beyond a small number of subscriptions",
        "C: the schemas probed reach 95 % of all at few subscriptions; S: beyond, time is sublinear, t(10"
        " n) / t(n) < 9, without output; our copy has no figure",
    ),
    "LESUB-27": Claim(
        "experiments",
        "Communication time grows slightly with the subscriptions, because there are more matches",
        "S: communication between two processes is linear in matches (R^2 >= 0.9)",
    ),
    "LESUB-28": Claim(
        "experiments",
        "Insertion into quarantining takes about as long as into equality preferred; fair predicate is "
        "faster",
        "R: quarantining / equality preferred 0.7 to 1.4; fair / quarantining < 1",
    ),
    "LESUB-29": Claim(
        "outlook",
        "Matching can run in parallel by distributing predicate and equality clusters",
        "E: the same result; C: work per worker at most 1.3 times the mean, 1 to 4 workers",
    ),
    "LESUB-30": Claim(
        "outlook",
        "Several event types can share a matcher if common attribute names get a type prefix",
        "E: matches equal those of separate matchers per type",
    ),
    "LESUB-31": Claim(
        "event model",
        "An event must have the attributes that its types require",
        "E: the furniture example is valid with its category; without it, the error names the missing "
        "attribute",
    ),
    "LESUB-32": Claim(
        "schema modification rules",
        "Four rules extend the shared schema without conflicts, though possibly with redundancy",
        "E: through random sequences of rules every event stays valid; a new mandatory attribute, or one "
        "that the type has, is refused; domains may repeat",
    ),
    "LESUB-33": Claim(
        "subscription language",
        "A subscription can select an event type and a subtree of a category hierarchy",
        "E: it matches dining tables and below, not bedroom tables; without the attribute nothing matches",
    ),
}
