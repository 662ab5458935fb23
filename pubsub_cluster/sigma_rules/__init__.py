"""Translates Sigma detection rules to subscriptions. Start with `rules`.

The folder is not called `sigma` because that is the import name of the parser (pySigma, the extra ``sigma``).

Rules become ordinary expressions and log entries ordinary events, so both work with a cluster, `Engine` or
the naive matcher:

- `rules.load_rules` turns rule files into expression trees that include the log source test (``Channel`` and
  ``EventID``). The rule's id is the subscription's id.
- `events.normalise` prepares an event for these expressions: every value is present as a string, and missing
  fields are filled in from aliases. It is the reference for faster readers.
- `pubsub_cluster.file_matching` runs rules over log files.

Sigma features translate as follows:

=============================  ==============================================================================
text, wildcards, windash,      ``= in prefix suffix contains like`` with `ignore_case` on the value's text
base64                         (``cased``: without); a pattern's parts are taken as parsed, never rendered
text pattern on an integer     the normalised value is the integer's decimal text
a rule's number ``3``          ``IN (3, "3")``: the number is for floats, which are there as number and text
a rule's ``true``, ``false``   ``= "true" IGNORE CASE``: the normalised value is that text
null, empty list, missing      left out of the normalised event; ``field: null`` is ``NOT EXISTS``
``lt lte gt gte``              the number, or a regular expression of all decimal texts in that range
``fieldref``                   the comparison of two attributes, with `ignore_case`
``hour`` and other time parts  a regular expression over ISO 8601 text
keywords                       ``ANY ATTRIBUTE CONTAINS`` (an alias adds a name, and no new text)
aliases                        a field that the event lacks is added, with the values of its alias
=============================  ==============================================================================
"""
