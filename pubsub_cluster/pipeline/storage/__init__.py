"""Reaches files on any storage that Spark can, and brings layouts from there to the executors.

Python workers have neither Spark's file systems nor its credentials. So the driver reads URIs through its JVM
(`remote`), and sends the parts of a layout (`shipping`) to a cache on each host (`cache`). Start with
`layouts`, which opens a layout folder wherever it is.
"""
