"""The matchers of the paper cited as LESUB. Start with `fair_predicate`; `entries` lists them all.

Fabret, Llirbat, Pereira, Shasha, "Efficient Matching for Content-Based Publish/Subscribe Systems" (Le
Subscribe, INRIA, 2000).
"""
