"""Tabs for the console's tests. Set SCREENSHOTS to a folder to keep pictures."""

import os
from pathlib import Path

import pytest

WAIT_MS = 60_000


@pytest.fixture
def expect():
    from playwright.sync_api import expect

    expect.set_options(timeout=WAIT_MS)
    return expect


@pytest.fixture
def page(browser):
    """A new tab. A script error or a violation of the content security policy fails the test."""
    faults = []
    tab = browser.new_page(viewport={"width": 1360, "height": 860})
    tab.set_default_timeout(WAIT_MS)
    tab.on("pageerror", lambda error: faults.append(error.stack))
    tab.on("console", lambda line: "Content Security Policy" in line.text and faults.append(line.text))
    yield tab
    tab.close()
    assert not faults


@pytest.fixture
def screenshot(page):
    def take(name):
        if folder := os.environ.get("SCREENSHOTS"):
            for scheme in ("dark", "light"):
                page.emulate_media(color_scheme=scheme)
                page.screenshot(path=Path(folder, f"{name}-{scheme}.png"))

    return take
