"""Turns recorded results into the tables, charts and sentences of the manual."""
