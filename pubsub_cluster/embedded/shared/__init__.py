"""`SharedIndex`: the workers' engine in a user's process, over a running cluster's segments.

Start with `index`. `follower` keeps a `view` of the segments current, and `reporter` feeds the tuner.
"""
