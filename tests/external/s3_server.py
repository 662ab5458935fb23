"""An S3 server on loopback with the bucket ``lake``.

Every client gets the endpoint, a region and dummy keys. Without them it would ask AWS or a metadata service.
"""

import os
import sys
from typing import Any, NamedTuple
from unittest import mock

import pytest

from tests.external.servers import HOST, free_ports, serving

REGION, KEY, SECRET = "us-east-1", "dummy", "dummysecret"


class S3(NamedTuple):
    files: Any
    spark_settings: dict


@pytest.fixture(scope="session")
def s3(tmp_path_factory):
    import pyarrow.fs

    (port,) = free_ports(1)
    command = [sys.executable, "-m", "moto.server", "-H", HOST, "-p", str(port)]
    settings = {
        "endpoint": f"http://{HOST}:{port}",
        "endpoint.region": REGION,
        "path.style.access": "true",
        "connection.ssl.enabled": "false",
        "access.key": KEY,
        "secret.key": SECRET,
        "aws.credentials.provider": "org.apache.hadoop.fs.s3a.SimpleAWSCredentialsProvider",
    }
    with (
        mock.patch.dict(os.environ, AWS_EC2_METADATA_DISABLED="true", AWS_REGION=REGION),
        serving(command, port, tmp_path_factory.mktemp("s3")),
    ):
        files = pyarrow.fs.S3FileSystem(
            access_key=KEY, secret_key=SECRET, region=REGION, scheme="http",
            endpoint_override=f"{HOST}:{port}", allow_bucket_creation=True, request_timeout=120,
        )  # fmt: skip
        files.create_dir("lake")
        yield S3(files, {f"spark.hadoop.fs.s3a.{name}": value for name, value in settings.items()})
