"""Makes the record of a *large batch*: a publication that is too much work for one turn of the poll loop.

The matches are divided into buckets of about one step each, so that other clients are served in between. All
tenants share the commit thread, so the bulk of the record is written ahead in small transactions, and counts
only once a last transaction has committed the header. The result is still one record, so limits and the
recognition of a resent batch work as for any publication.

Read `Recorder.keep` first, then `record` and `deduplication`.

A start deletes the chunks that a crash has left without a header. Changes to the tenant's queues take effect
only after the batch. Starting the batch again instead would let a tenant that often makes queues never finish
one.
"""
