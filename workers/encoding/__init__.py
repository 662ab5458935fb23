"""Turns the values of events into a layout's dictionary codes, which are called *labels*.

Labels are in the order of the rules' constants (`shm.index.code_space`). After one lookup for each value, the
match kernel can therefore decide equalities and ranges of any type by comparing small integers. A predicate
that labels cannot decide, such as a pattern, becomes a bit (`workers.strings`).

Start with `encoder`.
"""
