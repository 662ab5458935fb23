"""``demo flights --serve`` from a wheel, installed in an empty environment outside the checkout."""

import os
import re
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.clusters import wait_until

pytestmark = pytest.mark.external
ROOT = Path(__file__).parents[3]
LINK = re.compile(r"(http://\S+#login=\S+)\n")


@pytest.fixture
def login_link(tmp_path):
    options = {"cwd": tmp_path, "env": {**os.environ, "PYTHONPATH": ""}}

    def python(*arguments):
        subprocess.run([sys.executable, "-m", *arguments], check=True, **options)

    python("build", "--outdir", tmp_path, ROOT)
    [wheel] = tmp_path.glob("*.whl")
    python("venv", "--without-pip", "venv")
    python(
        "pip", "--python=venv", "install", "--no-compile", "-c", ROOT / "constraints.txt", f"{wheel}[demo]"
    )
    command = [
        tmp_path / "venv/bin/pubsub-cluster",
        "demo",
        "flights",
        "--serve",
        "--alerts=5000",
        "--shards=1",
    ]
    output = tmp_path / "output"
    with output.open("w") as file, subprocess.Popen(command, stdout=file, **options) as demo:
        try:
            wait_until(lambda: demo.poll() is not None or LINK.search(output.read_text()), "the link", 600)
            assert demo.poll() is None, output.read_text()
            yield LINK.search(output.read_text())[1]
            demo.send_signal(signal.SIGINT)
            assert demo.wait(60) == 130
        finally:
            demo.kill()


def test_a_resize_in_the_browser_shows_in_the_chart(login_link, page, expect, screenshot):
    page.goto(login_link)
    page.get_by_role("link", name="Tuner").click()
    expect(page.get_by_label("Shards", exact=True)).to_have_value("1")
    page.get_by_label("Shards", exact=True).fill("2")
    page.get_by_role("button", name="Resize").click()
    chart = page.get_by_role("region", name="Throughput").get_by_role("img")
    expect(chart).to_have_accessible_name(re.compile(r"s: [1-9].*Resized to 2 shards"))
    screenshot("installed-tuner")
    page.get_by_role("link", name="Overview").click()
    expect(page.get_by_role("cell", name="Ready")).to_have_count(2)
    expect(chart).to_have_accessible_name(re.compile("Resized to 2 shards"))
