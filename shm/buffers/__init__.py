"""The shared buffers through which batches, results and counters pass between processes.

The coordinator copies a batch into a chunk of the `slab`, where the workers of all shards read it in place. A
worker returns the matches in one of its `result_slots`. A message then only has to name the chunk or the
slot. `counters` lets other processes read statistics without asking, and `broadcast_ring` carries multicast
records.

Start with `slab`.
"""
