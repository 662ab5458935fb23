"""The claims of RIABOV (Riabov et al., ICDCS 2003), paraphrased, with pass criteria."""

from pubsub_cluster.papers.common.experiments.outcome import Claim

CLAIMS: dict[str, Claim] = {
    "RIABOV-01": Claim(
        "3",
        "A point query of an S-tree returns exactly the rectangles that hold the event",
        "E: equal to brute force, points on faces included; rectangles open below, closed above",
    ),
    "RIABOV-02": Claim(
        "3",
        "Each child in the binary tree has at least a fraction p of its parent's rectangles",
        "E: at every inner node; where no whole number fits (p = 1/2, odd number) the middle is taken",
    ),
    "RIABOV-03": Claim(
        "3, 3.2",
        "No node has more than M children",
        "E: at every node",
    ),
    "RIABOV-04": Claim(
        "3, 3.2",
        "Only penultimate and leaf nodes have fewer than M children",
        "E: at every node",
        correction="Only penultimate and leaf nodes have fewer than M children if the bottom-up step is "
        "left out",
    ),
    "RIABOV-05": Claim(
        "3.1",
        "A split considers (1 - 2p) * N_A / M positions",
        "C: floor((1 - 2p) * N_A / M) + 1 positions, plus or minus one",
    ),
    "RIABOV-06": Claim(
        "figure 1",
        "The example sweep with p = 1/4 and M = 2 considers three positions",
        "E: eight rectangles give positions 2, 4 and 6",
    ),
    "RIABOV-07": Claim(
        "3",
        "A small p lets the tree be unbalanced, p near 1/2 balances it",
        "S: greatest depth / log_M(N) does not grow with p = 0.1, 0.3, 0.5, N >= 10,000",
    ),
    "RIABOV-08": Claim(
        "3.2",
        "Compression leaves leaf nodes as they are and collapses the child with most rectangles",
        "E: the same leaf nodes before and after",
    ),
    "RIABOV-09": Claim(
        "3",
        "Pruning makes point queries efficient; they scale in the number of rectangles and dimensions",
        "C: at most 0.2 of the nodes are visited at 1,000,000, N = 4, about 10 matches an event; S: slope "
        "of time without output < 1 in the number of rectangles",
    ),
    "RIABOV-10": Claim(
        "1",
        "Several ranges of one attribute become several rectangles",
        "E: the same subscribers, each once",
    ),
    "RIABOV-11": Claim(
        "4, A.1",
        "Group M_q contains every subscriber interested in an event of region S_q",
        "E: for every event, clustering and number of groups",
    ),
    "RIABOV-12": Claim(
        "4",
        "An event is multicast if it has a group of which at least a fraction t is interested; otherwise "
        "it is unicast to those interested",
        "E: as stated; t = 0 is pure multicast. The share is of M_q, not of S_q as printed",
    ),
    "RIABOV-13": Claim(
        "5.2, figure 6",
        "A multicast threshold of about 15 % is consistently best",
        "S: improvement at 15 % within 2 points of the best threshold in >= 80 % of the (clustering, "
        "modes, groups) cases, and never more than 1 point below that of t = 0",
    ),
    "RIABOV-14": Claim(
        "5.2, figure 6",
        "Forgy k-means is best in most cases",
        "S: at t = 15 % no worse than pairwise and spanning tree in more than half of the cases",
    ),
    "RIABOV-15": Claim(
        "5.2",
        "The threshold greatly helps Forgy k-means with 9 modes and 11 groups",
        "R: improvement(15 %) - improvement(0 %) >= 5 points, mean of >= 10 seeds, with either distance",
    ),
    "RIABOV-16": Claim(
        "5.2",
        "Improvement runs from 0 % for unicast to 100 % for a group of exactly the interested subscribers",
        "E: as stated, and nothing above 100 %",
    ),
    "RIABOV-17": Claim(
        "5.2",
        "Ideal multicast would need very many groups",
        "C: distinct interested sets <= (2k + 1)^N for k rectangles, growing with k",
    ),
    "RIABOV-18": Claim(
        "5.2",
        "Router state in dense mode is proportional to publishers times groups",
        "C: entries of routers linear in publishers * groups (R^2 >= 0.95)",
    ),
    "RIABOV-19": Claim(
        "5.2, A.2",
        "Forgy k-means forms groups fastest",
        "R: t(Forgy) < t(pairwise), 200 cells, with either distance; the spanning tree's is reported "
        "only, because A.3 also calls it fast",
    ),
    "RIABOV-20": Claim(
        "A.3",
        "The spanning tree forms the worst groups, but much faster than pairwise grouping",
        "R: t(spanning tree) / t(pairwise) <= 0.5; S: lowest improvement in more than half of the cases",
    ),
    "RIABOV-21": Claim(
        "A.2",
        "K-means reaches a local optimum or its iteration limit",
        "E: it stops when membership is stable, or at the limit (100, ours)",
    ),
    "RIABOV-22": Claim(
        "A.2",
        "The grid has at most C^N cells",
        "E: as stated, and all rectangles lie in it",
    ),
    "RIABOV-23": Claim(
        "A.2",
        "The recursion for EW gives the expected number of wasted messages",
        "E: it equals sum p(c) * #(l(G) \\ l(c)) / sum p(c)",
        correction="The members that a new cell brings are added to the group's waste, which they do not "
        "multiply",
    ),
    "RIABOV-24": Claim(
        "5",
        "The network has 600 nodes in three blocks, which hold 40, 30 and 30 % of the subscriptions",
        "E: 600 stub nodes and 15 transit nodes by these means; shares within 4 standard errors",
    ),
    "RIABOV-25": Claim(
        "5, table",
        "Subscriptions follow the tabulated distributions",
        "E: frequencies within 4 standard errors; two-sided intervals: 0.65 of quotes, 0.45 of volumes",
    ),
    "RIABOV-26": Claim(
        "5",
        "Publications follow the stated mixtures of distributions",
        "E: first and second moments within 4 standard errors",
    ),
    "RIABOV-27": Claim(
        "5.1, figures 4, 5",
        "Stock prices are roughly normal; trades and amounts follow a Zipf or Pareto law",
        "N: the data of the New York Stock Exchange are not available; the generator's shapes are shown",
    ),
}
