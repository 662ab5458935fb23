"""The matchers of the paper cited as HTREE. Start with `h_tree`; `entries` lists them all.

Qian, Cao, Zhu, Li, Wang, "H-Tree: An Efficient Index Structure for Event Matching in Content-Based
Publish/Subscribe Systems".
"""
