"""Turns recorded results into the tables, charts and sentences of the manual.

The figures are generated so that they always agree with the recorded runs. Start with `figures`, which
``make docs`` runs to write them into the pages.
"""
