"""Loads the gateway's TLS certificate, and replaces it without closing a connection."""

import logging
import ssl

log = logging.getLogger("pubsub_cluster.gateway")


def load_certificate(cert: str, key: str | None) -> ssl.SSLContext:
    """Return a server's context with the files' content; raises `OSError`."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(cert, key, password="")
    return context


def reload_certificate(listening: ssl.SSLContext, cert: str, key: str | None) -> None:
    """Serve new connections with the files' present content. If it is invalid, only log that.

    The files go into a new context. Loading into the one that listens could fail half way, and would keep the
    old certificate beside one with another kind of key.
    """
    try:
        renewed = load_certificate(cert, key)
    except OSError as error:
        log.error("the TLS certificate %s was not reloaded, so the old one stays: %s", cert, error.strerror)
        return

    def choose(connection: ssl.SSLObject | ssl.SSLSocket, *_: object) -> None:
        connection.context = renewed

    listening.sni_callback = choose  # it is also called for a client that names no host
    log.info("reloaded the TLS certificate %s", cert)
