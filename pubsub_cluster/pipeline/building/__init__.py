"""Builds event statistics and layout folders on Spark, for catalogues of any size.

A catalogue is split by subscription into parts, and executors run the tuner's builder on each part. Start
with `job`, which lists the stages. `parts` has the executors' side of each stage, and `workspace` carries the
files between stages.
"""
