"""Refuses rules that cannot mean what was typed, and warns about rules that probably do not.

A mistaken rule is often valid and simply never matches, which its author may not notice. Start with `linter`.
`rules` checks compiled predicates, `unindexed` finds slow conditions, and `findings` defines the type of a
warning. The checks of strings and of the source text are in `syntax`, because the writers of expressions
there use them too.
"""
