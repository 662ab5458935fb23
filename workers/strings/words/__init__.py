"""Decides words, phrases, prefixes and proximity from the numbered words of a text.

Stemming a word or removing its accents needs Python, which is slow. A text is therefore split into numbered
words, and Python analyses a word only when the word is new. Kernels do the rest on the numbers.

Read `table` first, then `plan` and `search`.
"""
