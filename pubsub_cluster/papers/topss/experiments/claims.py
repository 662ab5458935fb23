"""The claims of TOPSS (Ashayer et al., 2002), paraphrased, with pass criteria.

n is the number of subscriptions, m of distinct predicates, n_P of predicates of one.
"""

from pubsub_cluster.papers.common.experiments.outcome import Claim

_PREDICATES = {
    "TOPSS-01": Claim(
        "figure 2.1",
        "Predicate tables get slower as the domain grows",
        "S: at equal numbers of predicates t(T-SMALL) < t(T-MEDIUM) < t(T-BIG)",
    ),
    "TOPSS-02": Claim(
        "figure 2.2",
        "The speed of ordered lists hardly depends on the domain",
        "R: max/min over T-MEDIUM, T-BIG and T-MIX at equal numbers of predicates <= 1.3",
    ),
    "TOPSS-03": Claim(
        "figure 2.3",
        "On mixed domains lists are faster with few predicates, tables with many",
        "S: T-MIX from 1,000 predicates: list faster at the smallest, table at the largest, one crossing",
    ),
    "TOPSS-04": Claim(
        "figure 2.4",
        "Table memory depends on the number of tables and their domain sizes",
        "C: bytes = sum over attributes of 4 operators * (u - l + 1) * bytes of an id, at every size",
    ),
    "TOPSS-05": Claim(
        "figure 2.5",
        "List memory depends only on the number of predicates",
        "C: bytes per predicate constant within 10 % over domains",
    ),
    "TOPSS-06": Claim(
        "figure 2.6",
        "On mixed domains lists are smaller with few predicates, tables with many",
        "S: T-MIX: list smaller at the smallest, table at the largest; bytes of a node and a cell are stated",
    ),
    "TOPSS-07": Claim(
        "5.1.1",
        "T-SMALL runs out of distinct predicates after a few thousand",
        "E: the generator stops below 10,000",
        correction="T-SMALL has 120 * 250 * 4 = 120,000 distinct predicates",
    ),
    "TOPSS-08": Claim(
        "3.2",
        "Insertion, deletion and lookup in a table take constant time",
        "S: t at 1,000,000 predicates / t at 10,000 <= 1.5 for insertion and deletion",
    ),
    "TOPSS-09": Claim(
        "3.1",
        "A list operation searches each operator's list for the attribute, in O(n * nb_op)",
        "C: nodes visited <= n * nb_op, and linear in n, read as a slope of 0.9 to 1.2",
    ),
    "TOPSS-10": Claim(
        "3.2, figure 1",
        "One table lookup of a value finds all satisfied >, <, = and <> predicates",
        "E: equal to brute force for every v in l..u; v > w true implies all > of smaller constants",
    ),
    "TOPSS-11": Claim(
        "3",
        "The same predicate has one id in all subscriptions",
        "E: as many ids as distinct live predicates",
    ),
    "TOPSS-12": Claim(
        "3",
        "Ids of deleted predicates and subscriptions are reused first",
        "E: a new id only where none is free; the largest id below the peak of live ones",
    ),
    "TOPSS-13": Claim(
        "3",
        "n bytes of the predicate bit vector hold 8n predicates",
        "E: ceil(m / 8) bytes",
    ),
}
_SUBSCRIPTIONS = {
    "TOPSS-14": Claim(
        "3.3",
        "A subscription has at most 256 predicates, counted in an unsigned char",
        "E: tested with 254 to 257 predicates",
        correction="A subscription has at most 255 predicates, since a byte counts no further",
    ),
    "TOPSS-15": Claim(
        "3.3",
        "A bit matrix needs n * m space, and lists n * m_avg",
        "C: T4, m = 400: n * m / 8 bytes (n to whole words), and n * m_avg ids",
    ),
    "TOPSS-16": Claim(
        "3.3, 5.1.2",
        "Lists are smaller than a bit matrix, but larger once they support deletion",
        "S: bytes(list) < bytes(bit), bytes(list and reverse) > bytes(bit), in ids of 4 bytes",
    ),
    "TOPSS-17": Claim(
        "3.3",
        "Matching by a bit matrix costs n_psat * m + m",
        "C: the bits read are within a factor of 2 of n_psat * m; corrected: exactly",
        correction="It reads n_psat * n / 64 words and makes n comparisons, since hits are counted by "
        "subscription",
    ),
    "TOPSS-18": Claim(
        "3.3",
        "Matching by lists costs n_psat * m_avg",
        "C: the ids read are within a factor of 2; corrected: within 10 %",
        correction="It reads n_psat * n * m_avg / m ids, since a predicate's list has n * m_avg / m",
    ),
    "TOPSS-19": Claim(
        "3.3",
        "Insertion and deletion change one matrix column, or only the lists of the subscription's predicates",
        "E: all m cells of the column are 0 and no other changed; C: deletion touches n_P lists",
    ),
    "TOPSS-20": Claim(
        "figure 3",
        "Lists are fastest, the byte matrix is slowest",
        "S: t(list) < t(bit) < t(byte) at every n",
    ),
    "TOPSS-21": Claim(
        "5.1.2",
        "The bit matrix is about three times faster than the byte matrix",
        "R: t(byte) / t(bit) >= 2 from 100,000 on",
    ),
    "TOPSS-22": Claim(
        "5.1.2",
        "The byte matrix cannot hold all 5,000,000 subscriptions",
        "C: bytes(byte) = 8 * bytes(bit); 2 GB, on the paper's machine of 1.5 GB",
    ),
    "TOPSS-23": Claim(
        "table 1",
        "Bit matrix matching time is about linear: 0.3 ms at 1,000 subscriptions, 562 ms at 1 M",
        "S: slope of 0.9 to 1.2 up to 1,000,000",
    ),
    "TOPSS-24": Claim(
        "table 1",
        "Lists match faster than the bit matrix, but their lead shrinks above 100,000 subscriptions",
        "R: t(bit) / t(list) >= 1.2 at every n; the lead shrinks above 100,000, slope to 1 M > 1.1",
    ),
    "TOPSS-25": Claim(
        "table 1",
        "A database (Kdb) matches far more slowly, in linear time: 33 s per event at 1 M subscriptions",
        "N: it needs Kdb; DuckDB's figures are shown",
    ),
}
_LOADING = {
    "TOPSS-26": Claim(
        "table 2",
        "The bit matrix loads fastest, in linear time",
        "S: slope 0.95 to 1.05; never slower than lists or a DBMS (within 10 % is a tie)",
    ),
    "TOPSS-27": Claim(
        "table 2",
        "Lists that grow by a constant load in superlinear time: 0.86 s at 100,000 subscriptions, 98 s at "
        "1 M",
        "S: slope >= 1.5 from 100,000 to 1 M, list/bit at 1 M >= 5; E: doubling, ids moved are linear in n",
    ),
    "TOPSS-28": Claim(
        "table 2",
        "A database loads a few times more slowly than the bit matrix, and beats lists from 500,000 "
        "subscriptions",
        "N: it needs Kdb; DuckDB's figures are shown",
    ),
    "TOPSS-29": Claim(
        "5.1.2, figure 4",
        "A database needs far more memory than the bit matrix: 1 GB against 248 MB at 5 M subscriptions",
        "N: it needs Kdb; DuckDB's figures are shown",
    ),
    "TOPSS-30": Claim(
        "4.1",
        "Sequential search scans n * mean n_P rows and repeats comparisons",
        "C: rows = sum of n_P, each compared",
    ),
    "TOPSS-31": Claim(
        "4.2",
        "Predicate grouping evaluates each distinct predicate once, with one association per row of the "
        "sequential schema",
        "C: rows of subs_preds = rows of sequential search; m predicates are evaluated",
    ),
    "TOPSS-32": Claim(
        "4",
        "Both queries return the matching ids",
        "E: equal to brute force; errata: `sub` for `subs`, two operators missing, repeated predicates",
    ),
    "TOPSS-33": Claim(
        "2",
        "Attribute names are unique, events may omit attributes, and values belong to the attribute's domain",
        "E: an omitted attribute satisfies nothing; a value of another domain is refused",
    ),
    "TOPSS-34": Claim(
        "6",
        "With millions of subscriptions, predicate tables with subscription lists are fastest",
        "S: T4 from 1 M on: best sum of both phases of {table, list} with {byte, bit, list}, and of DBMS",
    ),
}
CLAIMS: dict[str, Claim] = {**_PREDICATES, **_SUBSCRIPTIONS, **_LOADING}
