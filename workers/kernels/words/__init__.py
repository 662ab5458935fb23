"""The kernels of `workers.strings.words`, which search texts for words, phrases and proximity.

`numbering` splits a text and gives each word a number, so that the later steps work on integers. `tokens`
looks each new word up among the rules' words and prefixes. `phrases` walks a trie of the rules' phrases, and
`proximity` tests their distances. Read them in this order.
"""
