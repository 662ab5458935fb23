"""Replaces the gateway's TLS certificate without closing a connection."""

from __future__ import annotations

import logging
import ssl

log = logging.getLogger("pubsub_cluster.gateway")


def reload_certificate(listening: ssl.SSLContext, cert: str, key: str | None) -> None:
    """Serve new connections with the files' present content. If it is invalid, only log that.

    The files go into a new context. Loading into the one that listens could fail half way, and would keep the
    old certificate beside one with another kind of key.
    """
    renewed = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    try:
        renewed.load_cert_chain(cert, key, password="")
    except OSError as error:
        log.error("the TLS certificate %s was not reloaded, so the old one stays: %s", cert, error.strerror)
        return

    def choose(connection: ssl.SSLObject | ssl.SSLSocket, *_: object) -> None:
        connection.context = renewed

    listening.sni_callback = choose  # it is also called for a client that names no host
    log.info("reloaded the TLS certificate %s", cert)
