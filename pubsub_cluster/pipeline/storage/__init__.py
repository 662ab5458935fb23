"""Files on any storage that Spark can reach, and how layouts get from there to executors.

Start with `layouts`.
"""
