"""librdkafka's mock broker, with the error injection that the Python binding does not expose."""

import ctypes
from pathlib import Path

import confluent_kafka  # noqa: F401  (loads the library)

FETCH, OFFSET_COMMIT = 1, 8  # API keys of the Kafka protocol
_Pointer = ctypes.c_void_p


def _library():
    paths = {line.split(maxsplit=5)[-1] for line in Path("/proc/self/maps").read_text().splitlines()}
    library = ctypes.CDLL(next(path for path in paths if "librdkafka" in Path(path).name))
    for name in ("rd_kafka_conf_new", "rd_kafka_new", "rd_kafka_mock_cluster_new"):
        getattr(library, name).restype = _Pointer
    library.rd_kafka_mock_cluster_bootstraps.restype = ctypes.c_char_p
    return library


class MockBroker:
    """One broker on loopback, through the functions of ``rdkafka_mock.h``."""

    def __init__(self):
        self._library = library = _library()
        config, error = _Pointer(library.rd_kafka_conf_new()), ctypes.create_string_buffer(256)
        library.rd_kafka_conf_set(config, b"log_level", b"0", error, len(error))
        self._host = _Pointer(library.rd_kafka_new(0, config, error, len(error)))
        self._cluster = _Pointer(library.rd_kafka_mock_cluster_new(self._host, 1))
        library.rd_kafka_mock_group_initial_rebalance_delay_ms(self._cluster, 0)
        library.rd_kafka_mock_set_controller_id(self._cluster, 1)  # or `describe_topics` times out
        self.servers = library.rd_kafka_mock_cluster_bootstraps(self._cluster).decode()

    def close(self):
        self._library.rd_kafka_mock_cluster_destroy(self._cluster)
        self._library.rd_kafka_destroy(self._host)

    def fail_next(self, api_key, codes):
        """Answer the next requests of a kind with these errors."""
        array = (ctypes.c_int * len(codes))(*codes)
        count = ctypes.c_size_t(len(codes))
        self._library.rd_kafka_mock_push_request_errors_array(self._cluster, api_key, count, array)

    def recreate(self, topic, partition_count):
        """Delete a topic and create it again at once."""
        assert not self._library.rd_kafka_mock_topic_delete(self._cluster, topic.encode())
        self.create(topic, partition_count)

    def create(self, topic, partition_count):
        assert not self._library.rd_kafka_mock_topic_create(self._cluster, topic.encode(), partition_count, 1)

    def set_topic_error(self, topic, code):
        """Report an error in a topic's metadata, or none with 0."""
        self._library.rd_kafka_mock_topic_set_error(self._cluster, topic.encode(), code)
