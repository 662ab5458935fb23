"""Evaluates string predicates, and comparisons of two attributes, for a batch of events.

The labels of the index cannot decide these predicates. Each predicate therefore gets one *bit* for each
event, which the match kernel reads. The string predicates on an attribute are searched for together, so that
a text is not read again for each rule.

Start with `bits`.
"""
