"""Chromium, driven by Playwright. Set CHROMIUM to its path."""

import contextlib
import os
import shutil

import pytest

FLAGS = ["--disable-gpu", "--disable-quic", "--no-first-run", "--disable-background-networking",
         "--disable-component-update", "--disable-sync"]  # fmt: skip


@contextlib.contextmanager
def running_browser():
    from playwright.sync_api import sync_playwright

    path = os.environ.get("CHROMIUM") or shutil.which("chromium")
    assert path, "install Chromium, or set CHROMIUM to its path"
    with sync_playwright() as playwright:
        started = playwright.chromium.launch(executable_path=path, args=FLAGS)
        yield started
        started.close()


@pytest.fixture(scope="module")
def browser():
    with running_browser() as started:
        yield started


if __name__ == "__main__":  # fails where Chromium cannot show a page
    with running_browser() as probed:
        probed.new_page()
