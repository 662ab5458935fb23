"""Kernels that search strings for many patterns at once.

One Aho-Corasick pass (`automaton`) finds the literals of all string predicates on an attribute. A pattern
with literals is then confirmed (`like`, `regex`) only on the strings that contain them. The automaton is a
kernel of this project because existing libraries report every occurrence as a Python object.

Start with `bits`.
"""
