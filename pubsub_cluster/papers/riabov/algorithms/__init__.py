"""The matchers of the paper cited as RIABOV. Start with `s_tree`; `entries` lists them all.

Riabov, Liu, Wolf, Yu, Zhang, "New Algorithms for Content-Based Publication-Subscription Systems" (ICDCS
2003).
"""
