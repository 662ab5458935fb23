"""Decides when to rebuild the layout or compact the catalogue.

Start with `rebuild_policy`.
"""
