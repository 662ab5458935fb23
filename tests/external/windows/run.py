"""Runs this folder's tests on a Windows CPython under Wine, against two clusters on loopback.

Arguments go to pytest. The interpreter, its packages and its compiled kernels stay in the tests' cache.

Wine has neither NTFS, nor Windows's network stack, nor its limit on committed memory. On Windows itself,
install the package and run ``pytest --noconftest tests/external/windows/test_library.py``.
"""

import contextlib
import hashlib
import os
import shutil
import subprocess
import sys
import tempfile
import tomllib
from pathlib import Path

from pubsub_cluster import Cluster
from tests.external.downloads import cached
from tests.external.servers import HOST, free_ports

ROOT = Path(__file__).parents[3]
PYTHON_VERSION = "3.14"
PROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
# pip evaluates markers for this system, so it leaves out colorama.
REQUIREMENTS = [*(one.partition(";")[0] for one in PROJECT["dependencies"]), "pytest-timeout", "colorama"]
# Wine 8 lacks TCP_MAXRT, and ZeroMQ then drops the connection; RATE has no effect on TCP. It also aborts in
# the WMI query of the module `platform`, which can do without.
AT_START = "import sys; sys.modules['_wmi'] = None; import zmq; zmq.TCP_MAXRT = zmq.RATE\n"
NEEDS = "This needs Wine (Debian's packages wine and wine64) and micromamba, on x86-64 Linux."


def on_windows(path):
    return f"Z:{path}"


def wine_environment(bed):
    inherited = {name: os.environ[name] for name in ("HOME", "PATH", "USER") if name in os.environ}
    return inherited | {
        "LANG": "C.UTF-8",
        "WINEPREFIX": str(bed / "wine"),
        "WINEDEBUG": "-all",
        "WINEDLLOVERRIDES": "mscoree,mshtml=;ucrtbase=n,b",  # no downloads, and Microsoft's C runtime
        "WINEPATH": ";".join(on_windows(bed / one) for one in ("python", "python/Library/bin")),
        "PYTHONPATH": on_windows(ROOT),
        "PYTHONPYCACHEPREFIX": on_windows(bed / "bytecode"),
        "PYTHONUNBUFFERED": "1",
    }


@contextlib.contextmanager
def wine_server(bed):
    """Yield Wine's environment, and then end all processes of its prefix."""
    environment = wine_environment(bed)
    try:
        yield environment
    finally:
        subprocess.run(["wineserver", "--kill"], env=environment)


def install(bed):
    create = (
        f"micromamba create -qy --override-channels -c conda-forge --platform win-64 python={PYTHON_VERSION}"
    )
    subprocess.run([*create.split(), "-r", bed / "mamba", "-p", bed / "python"], check=True)
    shutil.rmtree(bed / "mamba")
    shutil.rmtree(bed / "python/lib", ignore_errors=True)  # Windows would confuse it with Lib
    packages = bed / "python/Lib/site-packages"
    pip = f"-m pip install -q --no-compile --only-binary :all: --python-version {PYTHON_VERSION}"
    options = ["--platform", "win_amd64", "--target", packages, "-c", ROOT / "constraints.txt"]
    subprocess.run([sys.executable, *pip.split(), *options, *REQUIREMENTS], check=True)
    (packages / "wine.pth").write_text(AT_START)
    with wine_server(bed) as environment:
        subprocess.run(["wine", "winecfg", "-v", "win10"], env=environment, check=True)


def prepared():
    pins = repr([PYTHON_VERSION, REQUIREMENTS, AT_START, (ROOT / "constraints.txt").read_text()])
    return cached(f"windows-{hashlib.sha256(pins.encode()).hexdigest()[:8]}", install)


def run_python(bed, environment, *arguments):
    command = ["wine", bed / "python/python.exe", *arguments]
    # Under Wine, the C runtime takes only pipes for its standard streams.
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
    with subprocess.Popen(command, cwd=ROOT, env=environment, **pipes) as process:
        process.stdin.close()
        while output := process.stdout.read1():
            os.write(sys.stdout.fileno(), output)
    return process.returncode


def main():
    if not all(map(shutil.which, ("wine", "wineserver", "micromamba"))):
        return NEEDS
    bed = prepared()
    for_fixtures, for_clients = (f"tcp://{HOST}:{port}" for port in free_ports(2))
    with tempfile.TemporaryDirectory() as folder:
        data, credentials = Path(folder, "data"), Path(folder, "account.json")
        roles = "--role publisher --role subscriber --role operator"
        add = f"-m pubsub_cluster.cli account add windows --tenant windows {roles} --json --data"
        credentials.write_bytes(subprocess.check_output([sys.executable, *add.split(), data]))
        with (
            Cluster(listen=for_fixtures, injected_clock=True, pin=False),
            Cluster(data, listen=for_clients, pin=False),
            wine_server(bed) as environment,
        ):
            environment |= {
                "PUBSUB_CLUSTER_TEST_ENDPOINT": for_fixtures,
                "PUBSUB_CLUSTER_TESTS_ACCOUNT_ENDPOINT": for_clients,
                "PUBSUB_CLUSTER_TESTS_ACCOUNT_FILE": on_windows(credentials),
            }
            # An abort's code, such as 0x80000100, can look like success here. It leaves no report.
            report = Path(folder, "report.xml")
            tests = "--noconftest", f"--junit-xml={on_windows(report)}", "tests/external/windows"
            status = run_python(bed, environment, "-m", "pytest", *tests, *sys.argv[1:])
            return status if report.exists() else "The tests did not finish."


if __name__ == "__main__":
    sys.exit(main())
