"""Describes a catalogue as the builder needs it: clauses, numbered predicates and candidate tables.

The catalogue says only what each rule means. To place a clause, the planner and the packer must also know
under which predicates it can be filed, how often those predicates hold, and what checking the rest costs.
This package works that out for both.

Start with `work`.
"""
