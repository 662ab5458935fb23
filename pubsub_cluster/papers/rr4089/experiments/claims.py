"""The claims of RR-4089 (Fabret et al., 2000), paraphrased, with pass criteria."""

from pubsub_cluster.papers.common.experiments.outcome import Claim

MATCHING: dict[str, Claim] = {
    "RR-01": Claim(
        "abstract, 7",
        "Dynamic matches 600 events/s against 6 M subscriptions on one 500 MHz CPU",
        "N: we report events/s; RR-02 to RR-07 test the comparisons. Erratum: section 7 prints '600 "
        "hundreds'",
    ),
    "RR-02": Claim(
        "6.2.1, figure 3a",
        "From fastest to slowest: dynamic, propagation with prefetch, propagation, counting (166, 509, 804 "
        "and 90,377 ms per 100 events)",
        "S: t(dynamic) < t(propagation with prefetch) < t(propagation) < t(counting), W0, 6 M",
    ),
    "RR-03": Claim(
        "figure 3a",
        "Multi-attribute tables take a third of the time of single equalities",
        "R: t(dynamic) / t(propagation with prefetch) <= 0.5, / t(propagation) <= 0.35, W0, 6 M",
    ),
    "RR-04": Claim(
        "figure 3a",
        "Counting is 544 times slower than dynamic and 112 times slower than propagation",
        "R: t(counting) / t(dynamic) >= 100, t(counting) / t(propagation) >= 20, W0, 6 M",
    ),
    "RR-05": Claim(
        "6.2.1",
        "Prefetching makes propagation 1.5 times faster with many subscriptions",
        "R: t(propagation) / t(propagation with prefetch) >= 1.2, W0, 6 M",
    ),
    "RR-06": Claim(
        "6.2.1",
        "Dynamic's matching time does not depend on the number of subscriptions",
        "S: t(6 M) / t(100 k) <= 1.5, W0, both phases",
    ),
    "RR-07": Claim(
        "6.2.1",
        "Dynamic limits its checks by creating tables as clusters grow",
        "C: dynamic's checks per event at 6 M / at 100 k <= 15 (single equalities: 60); more tables at 6 M",
    ),
    "RR-08": Claim(
        "6.2.1",
        "Dynamic's clustering is within two tables of static's, and nearly as fast",
        "C: numbers of tables differ by at most 2 at each size; R: t(dynamic) / t(static) <= 1.1",
    ),
    "RR-09": Claim(
        "6.2.1",
        "Evaluating predicates (phase 1, 130 ms) dominates dynamic's time; checking subscriptions (phase "
        "2) takes 10 ms",
        "R: phase 1 / phase 2 >= 2, W0, 6 M, with an ordinary index per attribute",
    ),
    "RR-10": Claim(
        "6.2.1",
        "Phase 1 takes the same time for propagation and dynamic",
        "R: phase 1 of propagation with prefetch / of dynamic in 0.9 to 1.1, at each size",
    ),
    "RR-11": Claim(
        "6.2.1",
        "Phase 2 of propagation with prefetch grows with the number of subscriptions, from 10 to 353 ms",
        "S: slope of log time over log size between 0.7 and 1.1; phase 2 is >= 10 times dynamic's at 6 M",
    ),
    "RR-12": Claim(
        "6.2.1, figure 3b",
        "Inequality predicates slow both algorithms",
        "S: t(W2) > t(W1) for dynamic and propagation with prefetch. W1's 'n_Pfix = 2' is n_Pfix= (erratum)",
    ),
    "RR-13": Claim(
        "figure 3b",
        "Extra inequalities (W2 against W1) slow dynamic and propagation by the same amount",
        "R: t(W2) - t(W1) of dynamic / of propagation with prefetch in 0.67 to 1.5 (read as a difference)",
    ),
    "RR-14": Claim(
        "figure 3b",
        "Dynamic keeps its lead with inequalities",
        "R: t(dynamic) < t(propagation with prefetch) on W1 and W2",
    ),
    "RR-15": Claim(
        "figure 3b",
        "Inequalities are checked only when all of a subscription's equalities hold",
        "C: reads of inequality bits of subscriptions with a false equality = 0",
    ),
    "RR-16": Claim(
        "figure 3b",
        "Phase 1 finds more satisfied inequalities on W2 than on W1",
        "C: satisfied inequalities per event, W2 > W1",
    ),
    "RR-17": Claim(
        "6.2.1",
        "Propagation uses the least memory, then counting, then dynamic",
        "S: bytes(propagation) = bytes(with prefetch) < bytes(counting) < bytes(dynamic) at each size, "
        "counting / propagation <= 1.5",
    ),
    "RR-18": Claim(
        "figure 3d",
        "Counting loads fastest, and dynamic loads much faster than static",
        "S: counting < dynamic < static; R: dynamic / static <= 0.7, batches of 10,000, largest size",
    ),
    "RR-19": Claim(
        "figures 3c, 3d, 2.3",
        "Memory and loading time grow with the subscriptions; memory is linear in the predicates",
        "S: both grow at each size; used bytes per predicate at 6 M and at 1 M are within 15 %",
    ),
    "RR-20": Claim(
        "6.2.2",
        "Larger domains make both algorithms faster",
        "S: t falls (5 % noise) over domains 10, 30, 50, 70, 90, 100, dynamic and propagation with prefetch",
    ),
    "RR-21": Claim(
        "6.2.2",
        "Dynamic is less sensitive to domain size than propagation",
        "R: t(10) / t(90) of dynamic < of propagation with prefetch; of phase 2 likewise",
    ),
    "RR-22": Claim(
        "6.2.2",
        "More predicates per subscription make dynamic faster",
        "S: phase 2 t(14) <= t(4); C: number of tables and sizes of their schemas do not shrink; domain 35",
    ),
}
ADAPTING: dict[str, Claim] = {
    "RR-23": Claim(
        "6.2.3",
        "The number of live subscriptions is lifetime times insertion rate: 16 h at 50/s gives 2,880,000",
        "E: as stated. Erratum: 'three million events' means subscriptions. Our last window starts at 18.7 "
        "h, when the last old subscription has gone",
    ),
    "RR-24": Claim(
        "figure 4a",
        "Without maintenance, schema drift halves throughput",
        "R: no change, last window / first window <= 0.65, 3 M",
    ),
    "RR-25": Claim(
        "figure 4a",
        "Dynamic recovers from schema drift: 350 events/s, against 200 without maintenance",
        "R: dynamic / no change in the last window >= 1.4, 3 M",
    ),
    "RR-26": Claim(
        "figure 4a",
        "During schema drift, dynamic is uneven but mostly ahead, and soon recovers from creating a table",
        "S: dynamic >= no change in more than half of the windows; after a window with new tables that "
        "dips, one of the next two is higher",
    ),
    "RR-27": Claim(
        "figure 4b",
        "Without maintenance, skewed subscriptions and events cost 20 % of throughput",
        "R: no change, last / first window between 0.6 and 0.9, 3 M",
    ),
    "RR-28": Claim(
        "figure 4b",
        "Under skew, dynamic ends with almost its initial throughput",
        "R: dynamic, last / first window >= 0.9, and above that of RR-27",
    ),
    "RR-29": Claim(
        "figure 4b",
        "Under skew, maintenance is a small loss at first and pays off after 8 hours",
        "S: dynamic below no change early, one crossing, between 20 % and 80 % of the drift",
    ),
    "RR-30": Claim(
        "6.2.3",
        "Fifty insertions and fifty deletions take well under a second",
        "R: they take <= 0.5 s in every second without a new table, 3 M, dynamic",
        "Our maintenance runs in rounds. A whole round, which covers ten minutes of changes, is "
        "charged to one second. A round evicts at most 50,000 subscriptions from removed tables.",
    ),
    "RR-31": Claim(
        "example 3.1",
        "Clustering C1 (tables A, B, C) has 2.33 M subscriptions per table and 23,300 per cluster",
        "E: as printed, from rounded numbers",
    ),
    "RR-32": Claim(
        "example 3.1",
        "Clustering C2 (tables A, B, C, AB, BC) has tables of 1.5, 1, 1.5, 1.5 and 1.5 M, and clusters of "
        "15,000, 10,000, 15,000, 150 and 150",
        "E: as stated",
    ),
    "RR-33": Claim(
        "example 3.1",
        "An event with A and B needs 2 lookups and 46,600 checks in C1, but 3 lookups and 25,150 checks in "
        "C2",
        "E: C2 exactly, C1 as 2 * 23,300 rounded; the cost model prefers C2",
    ),
    "RR-34": Claim(
        "example 3.1",
        "Splitting a cluster of one subscription is not worth a lookup",
        "E: 1 M / 100^3 = 1; the greedy algorithm adds no table of four attributes",
    ),
}
ANALYSIS: dict[str, Claim] = {
    "RR-35": Claim(
        "2.3",
        "Storage is one bit per distinct predicate and one cluster entry per subscription",
        "E: bits = distinct predicates; each subscription in one cluster; references = predicates that are "
        "not in the access predicate",
    ),
    "RR-36": Claim(
        "2.3",
        "An event tests no predicate or subscription twice",
        "C: per event each predicate is tested, and each subscription checked, at most once",
    ),
    "RR-37": Claim(
        "2.3",
        "If all n subscriptions have an equality on an attribute with D values, an event checks n / D of "
        "them",
        "C: mean checks per event are within 2 % of n / D",
    ),
    "RR-38": Claim(
        "2.3",
        "An event satisfies at most one access equality per attribute",
        "C: at most one list of clusters per attribute is visited for an event",
    ),
    "RR-39": Claim(
        "2.3",
        "An insertion costs about as much as matching an event; indexes change only for a new predicate",
        "R: t(insert one) / t(match one) between 0.1 and 3, W0, 3 M; E: a copy does not change the indexes",
    ),
    "RR-40": Claim(
        "2.3",
        "Deletion is fast, because each subscription records its cluster",
        "S: t(delete at 6 M) / t(delete at 100 k) <= 2, dynamic, W0",
        "Timed in batches of 50, including the fixed cost of each call and a share of the next "
        "maintenance round.",
    ),
    "RR-41": Claim(
        "2.2.3",
        "Loops specialised for each number of predicates beat a generic loop",
        "R: generic / special >= 1.1, one cluster, 3, 5 and 10 predicates",
    ),
    "RR-42": Claim(
        "2.2.3",
        "Storing clusters by column beats storing them by row when the first test is selective",
        "R: t(rows) / t(columns) >= 1.3, 1 M, 1/35; C: not all lines of column 2 are touched",
    ),
    "RR-43": Claim(
        "2.2.3",
        "With many predicates, prefetching every column does not help",
        "R: t(first 3 columns prefetched) <= 1.05 * t(all), 10 predicates",
    ),
    "RR-44": Claim(
        "3.2",
        "There are 2^(#S * mean #P) clusterings; the greedy algorithm takes at most #S * #GA^2 steps",
        "E: enumeration counts the product of 2^#P(s), empty groups included; C: steps within the bound",
    ),
    "RR-45": Claim(
        "3.2.3, 5",
        "The greedy choice is a local optimum and beats indexing by single or by all equalities",
        "C: on W0, ADS, example 3.1 and two triples that share a pair, cost(greedy) <= cost(singles) and "
        "cost(maximal), and no further table lowers it",
        correction="It does on W0, ADS and example 3.1, but indexing by all equalities can be cheaper",
    ),
    "RR-46": Claim(
        "3.1.1",
        "A lookup's cost is linear in the key's attributes and independent of the table's size",
        "R: linear in 1 to 6 attributes with R^2 >= 0.9; at most twice the time for 4 M entries as for 1 k",
    ),
    "RR-47": Claim(
        "3.1.1",
        "Lookup time is linear in the number of tables, and checking time in the number of subscriptions",
        "R: R^2 >= 0.95 for 5 to 500 tables, and for clusters of 10 to 1 M",
    ),
    "RR-48": Claim(
        "4",
        "The approximate benefit metrics are close to the exact ones for selective predicates",
        "C: (B - exact) / exact <= nu / (1 - nu); BM >= exact margin, error <= nu(P(s)) / (nu(p) - nu(P(s)))",
    ),
    "RR-49": Claim(
        "4.1",
        "Redistribution terminates and moves each subscription at most once",
        "E: on random clusterings, per call of redistribute",
    ),
    "RR-50": Claim(
        "4.1",
        "Maintenance time is proportional to the number of moves",
        "R: linear fit of time against moves, R^2 >= 0.9, excluding table creation",
    ),
    "RR-51": Claim(
        "4.1",
        "The thresholds BMmax, Bmin and RPmin control reorganisation, table removal and table creation",
        "S: candidate tables fall with BMmax; removed tables grow with Bmin; created tables fall with "
        "RPmin; E: a large cluster with nu * size < BMmax is never reorganised",
    ),
    "RR-52": Claim(
        "6.1, footnote 6",
        "A workload's number of schemas is a binomial coefficient",
        "E: 4060, 1365, 29 and 24 for W0, DRIFT-SCHEMA, W1 and W2, and the generators produce them all",
    ),
    "RR-53": Claim(
        "1, 1.1, 7",
        "The matchers support six operators and disjunctions of conjunctions, with one value per attribute",
        "E: all five agree with the naive matcher. Erratum: in section 1.2, the trigger's A3 < 6 should be "
        "A3 > 6",
    ),
    "RR-54": Claim(
        "5",
        "Test networks have poor locality, need more space and are slower to update",
        "S: Gough's and Aguilera's trees need more bytes and insertion time than counting, T4, 10 k. "
        "Erratum: the report confuses which of the two follows a single path",
    ),
}
CLAIMS: dict[str, Claim] = {**MATCHING, **ADAPTING, **ANALYSIS}
