"""The Kafka bridge, which matches the records of some topics and writes the results to another topic.

An offset is committed only after Kafka has accepted the record's results, so a crash may repeat a result but
does not lose it. Start with `bridge`. Its loop passes each batch through `decoding`, `matching`, `records`
and `outbox`. The bridge needs the extra ``kafka``.
"""
