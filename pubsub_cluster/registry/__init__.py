"""Subscription ids, versions and validated changes, on top of the catalogue.

The coordinator and `Engine` share it, so that both accept and refuse the same changes.
"""
