"""The benchmarks behind the figures in the manual, in folders by what they measure.

Only a checkout needs them. They use the runner in `pubsub_cluster.papers.common.measuring`, so read its
module `runner` first; `matching.kernel` is a short example. `workloads` and `probes` have shared inputs and
instruments, and `reports` writes the recorded results into the manual.
"""
