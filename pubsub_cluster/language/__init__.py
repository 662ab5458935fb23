"""Defines what subscriptions and events mean, and compiles subscriptions for the index.

The package knows nothing of processes, sockets or shared memory, so clients, clusters and Spark jobs can all
share it. Start with `expression`, the syntax tree, and then read `reference.naive`, which implements the
semantics directly.

A rule passes through four stages. `syntax` parses it, or `dialects` translates it from another system's
language. `compiler` turns the tree into a normal form of `predicate`, and `lint` looks for mistakes in the
result. `subscription` is the entrance to the parsers and the compiler.

To add an operator:

1. Define it in ``docs/semantics.md``. Add vectors to ``tests/vectors`` for missing values, several values,
   the wrong type and ``NOT``.
2. Add it to `Operator` in `expression`, and to `TEXT_OPERATORS` and `IGNORE_CASE_OPERATORS` if they apply.
   Validate its constants in `syntax.wellformed`, and give it a branch of its own in `reference.naive`.
3. Give it a text, JSON and Python form in `syntax`, a row in ``docs/guides/rules.md`` and a generator in
   ``tests/support/strategies.py``. Keep its name out of `RESERVED`, or stored rules with an attribute of that
   name would be refused.
4. Translate it in `compiler.canonical`. If the result is an interval, a set or the negation of one, the index
   needs no change.
5. For a string operator, follow ``suffix``. Evaluate it in `strings.match`, and name the literals that it
   requires in `strings.needles` and `strings.line_literals`. Append it to `TEXT_OPERATOR_NAMES` in
   `shm.catalogue.codec`, whose positions are stored. Add it to `_IN_PYTHON` in `workers.checks.assembler` for
   use inside ``ANY``, and to `_SEARCHES` in `places.finders` for highlighting.
6. For an operator that needs several values at once, follow `Inside`. Add its node to `Computed`, and ``make
   types`` names each dispatch that lacks it.
"""
