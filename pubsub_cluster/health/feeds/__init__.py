"""Compares sampled events with the rules, to find feeds whose events cannot match.

A publisher that sends amounts such as "850,00", or wraps its events in another object, gets no error: its
events just match nothing. The checks run in the tuner, which already samples events. Start with `checks`,
which runs `numeric_text` and `unrelated_events`.
"""
