"""Compares sampled events with the rules, to find feeds that cannot match; `checks` is the entrance."""
