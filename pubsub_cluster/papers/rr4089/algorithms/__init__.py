"""The matchers of the report cited as RR-4089. Start with `two_phase`; `entries` lists them all.

Fabret, Llirbat, Jacobsen, Pereira, Ross, Shasha, "Efficient Matching Algorithms for Publish and
Subscribe Systems" (INRIA research report RR-4089, 2000).
"""
