"""Jars and other downloads of the external tests, fetched once into a cache folder."""

import fcntl
import os
import shutil
import subprocess
from pathlib import Path

CACHE = Path(os.environ.get("PUBSUB_CLUSTER_TEST_DOWNLOADS", "~/.cache/pubsub-cluster-tests")).expanduser()

POM = """<project><modelVersion>4.0.0</modelVersion>
<groupId>tests</groupId><artifactId>tests</artifactId><version>1</version>
<dependencies><dependency>
<groupId>{}</groupId><artifactId>{}</artifactId><version>{}</version>
</dependency></dependencies></project>"""


def cached(name, install):
    """The cache's folder `name`, filled by `install(folder)` unless an earlier call completed."""
    folder, done = CACHE / name, CACHE / f"{name}.done"
    CACHE.mkdir(parents=True, exist_ok=True)
    with open(CACHE / f"{name}.lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not done.exists():
            shutil.rmtree(folder, ignore_errors=True)
            folder.mkdir()
            install(folder)
            done.touch()
    return folder


def jars(coordinates):
    """The folder with the jar of `group:artifact:version` and those that it needs. Requires Maven."""

    def install(folder):
        (folder / "pom.xml").write_text(POM.format(*coordinates.split(":")))
        copy = "mvn -q -B dependency:copy-dependencies -DincludeScope=runtime -DoutputDirectory=lib"
        subprocess.run(copy.split(), cwd=folder, check=True)

    return cached(coordinates.replace(":", "-"), install) / "lib"
