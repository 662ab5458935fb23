"""Compiles expressions to normal forms over canonical predicates, which is the form that the index needs.

Start with `normalise`, the general compiler, which handles every rule and produces the error messages. It
uses `canonical` for single predicates, and `split` for conditions that cannot be indexed.

Most other modules make bulk loads faster, by reusing the work for pieces that recur from rule to rule. Their
entrances are `from_conditions`, `from_pattern` and `from_template`. A fast path may decline any rule, which
then goes to the general compiler.
"""
