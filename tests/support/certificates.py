"""A self-signed certificate for a gateway on loopback."""

import ssl
import subprocess


def make_certificate(folder, kind="ec -pkeyopt ec_paramgen_curve:P-256"):
    """Write the files `cert` and `key`, and return a context that trusts only them."""
    command = (
        f"openssl req -x509 -newkey {kind} -nodes -keyout key -out cert "
        "-subj /CN=test -addext subjectAltName=IP:127.0.0.1"
    )
    subprocess.run(command.split(), cwd=folder, check=True, capture_output=True)
    return ssl.create_default_context(cafile=folder / "cert")
