"""The claims of HTREE (Qian et al., IEEE TPDS 2015), paraphrased, with pass criteria.

F = (1 - r + 2r/c)^l, with r = k/m, is the share of the subscriptions that an H-Tree compares.
"""

from pubsub_cluster.papers.common.experiments.outcome import Claim

CLAIMS: dict[str, Claim] = {
    "HTREE-01": Claim(
        "3.1, figure 2, table 1",
        "The ten example subscriptions fall into the buckets shown",
        "E: b0 {s0, s2}, b2 {s1, s5}, b5 {s4}, b6 {s6}, b8 {s3, s9}, b9 {s8}, b10 {s7}",
    ),
    "HTREE-02": Claim(
        "3.1, figure 2",
        "The example event (0.24, 0.82) visits buckets b2, b3, b14 and b15, and matches s1",
        "E: as stated; of the candidates s1 and s5, s5 fails on a1",
    ),
    "HTREE-03": Claim(
        "3.3, figure 3",
        "A range no wider than a segment fits the cell with the nearest centre, and a value lies in at "
        "most two cells",
        "E: ranges fit, and 2 or 3 cells per attribute find every match; we break ties towards the lower "
        "cell",
    ),
    "HTREE-04": Claim(
        "3.3",
        "With c segments there are c - 1 overlapping cells, one cell for no constraint, and c^l buckets",
        "E: as stated, with c <= floor(1/W)",
    ),
    "HTREE-05": Claim(
        "3.3",
        "Cells that do not overlap need almost six times the buckets (W = 0.2, l = 8) and up to 2^l copies",
        "E: (5/4)^8 = 5.96; with the cell for no constraint on both sides (6/5)^8 = 4.30 (erratum). C: "
        "copies <= 2^l against 1",
    ),
    "HTREE-06": Claim(
        "3.4",
        "Each level filters out at least (c - 3)/c of the subscriptions",
        "C: share kept per level <= 3/c; 2/c on average",
    ),
    "HTREE-07": Claim(
        "3.5, 4.2",
        "A fraction f = (3/c)^l of the subscriptions remains after filtering",
        "C: the measured share is within a factor of 2 of f; corrected: within 20 % of F",
        correction="The share is F = (1 - r + 2r/c)^l with r = k/m, since a subscription without a "
        "constraint on an indexed attribute passes that level",
    ),
    "HTREE-08": Claim(
        "3.5",
        "Candidates fall exponentially with l, memory grows as c^l",
        "C: log(candidates) linear in l, R^2 >= 0.99; buckets = c^l; l = 1 to 8",
    ),
    "HTREE-09": Claim(
        "3.5, (6) to (8)",
        "Formula (8) gives the best c in [L, R] for weights alpha and beta",
        "E: (8) is the grid minimum of (6) and equals sqrt(LR)(alpha/beta)^(1/(2l)): 6.325, 7.071, 6.669; "
        'the "3/l" of (6) is 3/L',
    ),
    "HTREE-10": Claim(
        "5.2.1, figure 4",
        "Matching time is linear in n, to 5 million",
        "S: linear fit R^2 >= 0.95 for Simple, Tama and H-Tree, which has a constant part",
    ),
    "HTREE-11": Claim(
        "figure 4",
        "H-Tree is 12 times faster than Tama at 5 million",
        "R: >= 6, HT-n",
    ),
    "HTREE-12": Claim(
        "figures 4, 10",
        "Matching time varies least between events for H-Tree, then Simple, then Tama",
        "S: sd(H-Tree) < sd(Simple) < sd(Tama) over the events; sd / mean is reported too",
    ),
    "HTREE-13": Claim(
        "5.2.2, figure 5",
        "Skewed values slow H-Tree unless they are converted to uniform",
        "R: t(normal) and t(Pareto) > t(uniform), not converted; with uniform events F is the same for all",
    ),
    "HTREE-14": Claim(
        "figure 5",
        "Converting values to uniform saves 12 % of the time for normal values and 25 % for Pareto values",
        "R: t(converted) / t(raw) <= 0.94 and <= 0.9; C: candidates and buckets are within 5 and 10 % of "
        "those calculated for the same distribution. Pareto is read as x_m = 0.5, alpha = 2, clipped at 1; "
        "events are converted too",
    ),
    "HTREE-15": Claim(
        "3.3",
        "The conversion gives uniform values at negligible cost",
        "E: Kolmogorov-Smirnov test of F(X), and equal matches. R: conversion / matching <= 0.05",
    ),
    "HTREE-16": Claim(
        "5.2.3, figure 6",
        "H-Tree is almost 30 times faster than Tama, averaged over the number of constraints",
        "R: mean over k >= 15; n = 1 million, m = 2k, k not listed: 10 to 100 here",
    ),
    "HTREE-17": Claim(
        "figure 6",
        "Simple and Tama get slower with more constraints",
        "S: t(Tama) grows with k, log-log slope >= 0.5; Simple stops at the first failure: reported",
    ),
    "HTREE-18": Claim(
        "figure 7",
        "With many constraints, Tama is about as slow as Simple and nearly all subscriptions match partly",
        "R: t(Tama) / t(Simple) within 0.5 to 2 at k = 90; C: >= 99 % have a satisfied constraint at k >= 50",
    ),
    "HTREE-19": Claim(
        "figure 7",
        "H-Tree gets faster as subscriptions constrain a larger share of the attributes",
        "S: t falls monotonically; R: t(0.1) / t(0.9) >= 10. C: F = 0.536 and 0.000124",
    ),
    "HTREE-20": Claim(
        "figure 7",
        "H-Tree's time varies less as subscriptions constrain a larger share of the attributes",
        "R: sd(0.1) / sd(0.9) >= 5; S: monotone",
    ),
    "HTREE-21": Claim(
        "5.2.4, figure 8",
        "Each further indexed attribute saves at least 29 percent, 35 on average",
        "R: every step <= 0.8 at 5 million, mean step <= 0.72, l = 4 to 8; C: candidates 0.625 per step",
    ),
    "HTREE-22": Claim(
        "figure 8",
        "H-Tree is 5 times faster than Tama with 4 indexed attributes, and 35 times with 8",
        "R: >= 2.5 and >= 17; the ratio grows >= 3.5-fold",
    ),
    "HTREE-23": Claim(
        "5.2.4",
        "Indexing more attributes is unnecessary once buckets hold 100 to 500 subscriptions",
        "S: from that point (l = 5 at 5 million), each further attribute gains less than 30 %",
    ),
    "HTREE-24": Claim(
        "5.2.5, figure 9",
        "More cells give diminishing returns: 45 % from 4 to 5, and 20 % from 7 to 8",
        "R: first step between 0.4 and 0.7, last between 0.7 and 0.95, at 5 million; C: candidates 0.576 "
        "and 0.798",
    ),
    "HTREE-25": Claim(
        "figure 9",
        "H-Tree is 7 times faster than Tama with 4 cells, and 35 times with 8",
        "R: >= 3.5 and >= 17, at 5 million",
    ),
    "HTREE-26": Claim(
        "5.2.5",
        "At least 4 segments are needed, and 5 to 10 cells are enough",
        "S: t(10) / t(8) >= 0.6; E: c < 4 is refused, since c = 3 filters nothing by (5)",
    ),
    "HTREE-27": Claim(
        "5.2.6, figure 10",
        "The width of narrow ranges does not affect Simple or H-Tree; Tama's time is linear in it",
        "S: max / min of H-Tree <= 1.3, of Simple <= 1.2; Tama linear, R^2 >= 0.9, slope > 0; n = 1 million",
    ),
    "HTREE-28": Claim(
        "figure 10",
        "At width 0.1, H-Tree is 44 times faster than Simple and 34 times faster than Tama",
        "R: >= 22 and >= 17, n = 1 million",
    ),
    "HTREE-29": Claim(
        "5.2.7, figure 11",
        "With Zipf-distributed attributes, H-Tree is up to 2,190 times faster than Tama",
        "R: >= 200, and > 10 times the ratio at uniform choice; C: F with each attribute's own r",
    ),
    "HTREE-30": Claim(
        "figure 11",
        "H-Tree's time varies less as the Zipf exponent a grows",
        "S: deviation decreasing in a",
    ),
    "HTREE-31": Claim(
        "abstract, 1",
        "H-Tree is three orders of magnitude faster with very many subscriptions and constraints",
        "R: at least one setting with ratio >= 500, which is named",
    ),
    "HTREE-32": Claim(
        "5.3.1, figure 12",
        "Inserting narrow ranges takes H-Tree under 10 % longer than Simple, and Tama almost twice as long",
        "R: H-Tree / Simple <= 1.15; Tama / Simple between 1.4 and 4; Simple stores the same content; ten "
        "runs",
    ),
    "HTREE-33": Claim(
        "figure 13",
        "With random widths, H-Tree takes 60 % longer to insert than Simple and matches 200 % faster; "
        "Tama's insertion time varies greatly",
        "R: insertion <= 2.0; matching Simple / H-Tree >= 2; sd / mean of insertion largest for Tama",
    ),
    "HTREE-34": Claim(
        "5.3.2, figure 14",
        "H-Tree deletes faster with more indexed attributes; Tama deletes slowly",
        "S: decreasing in l; below Tama from some l on. C: numbers compared per deletion",
    ),
    "HTREE-35": Claim(
        "4",
        "Building is O(ln), matching O(fn), insertion O(l), deletion O(n/c^l) and space O(n), times s for "
        "wide ranges",
        "C: cells found = l per insertion; numbers compared <= bucket size. n/c^l needs even buckets: at r "
        "= 0.3, c = 10 about 0.5 is left per level, not 0.1",
    ),
    "HTREE-36": Claim(
        "5.3.3, table 3",
        "Simple, Tama and H-Tree need 16, 52 and 16 bytes per constraint, and 164, 526 and 168 per "
        "subscription of ten",
        "E: 10*16+4, 10*52+6, 164+4; heads of buckets are left out: 134 MB at 8 bytes, c = l = 8",
    ),
    "HTREE-37": Claim(
        "figure 15",
        "Simple takes least memory, H-Tree little more, Tama most",
        "S: Simple < H-Tree < Tama, H-Tree / Simple <= 1.1 without heads; with them only from 4.7 million on",
    ),
    "HTREE-38": Claim(
        "4, (9)",
        "A wide subscription is split into s = ceil(wc)^(lu/(mk)) copies",
        "C: the mean of the copies is within a factor of 2; corrected: pieces per level within 20 %",
        correction="The exponent is lu/m, since u/m of the indexed attributes are wide",
    ),
    "HTREE-39": Claim(
        "3.2",
        "The order of indexed attributes has no effect",
        "E: same candidates and matches per event",
    ),
    "HTREE-40": Claim(
        "3.2",
        "Popular attributes with narrow ranges are the best to index, and are cheap to find",
        "C: candidates(popular) <= candidates(random) <= candidates(rare)",
    ),
    "HTREE-41": Claim(
        "3.2",
        "The segment width W should be at least twice the width of the ranges",
        "E: contradicted by the experiments (w = 0.1 at c = 8 has W = 0.125); it takes only w <= 1/c "
        "(HTREE-03)",
    ),
    "HTREE-42": Claim(
        "3.4",
        "Matched subscriptions are returned early",
        "R: time to the first match / all, H-Tree <= Tama, HT-n, 1 million",
    ),
}
