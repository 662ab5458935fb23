"""The job board's pages, on a desktop and on a phone."""

import contextlib

import pytest

from tests.support.browser_steps import refuse_question
from tests.support.clusters import wait_until
from tests.support.job_board import Site

pytestmark = pytest.mark.external


@pytest.mark.parametrize("width", [1280, 390])
def test_a_search_and_a_job_are_saved_once_edited_and_removed(page, expect, screenshot, tmp_path, width):
    def click(name, role="button"):
        page.get_by_role(role, name=name, exact=True).click()

    def submit_twice():
        page.evaluate(
            "fetch('', { method: 'POST', body: new URLSearchParams(new FormData(document.forms[0])) })"
        )
        page.locator("form button").click()

    with contextlib.ExitStack() as stack:
        site = Site(stack, tmp_path)
        assert site.manage("migrate", "-v0").wait() == 0
        site.manage("runserver", "--noreload", site.port)
        wait_until(site.is_up, "the page")
        page.set_viewport_size({"width": width, "height": 800})
        page.goto(f"http://127.0.0.1:{site.port}/")
        click("New search", "link")
        expect(page.get_by_text("All words must occur")).to_be_visible()
        page.get_by_label("Words").fill("elixir, scala")
        page.get_by_label("Lowest salary").press_sequentially("60k")
        page.get_by_label("Email").fill("ann@example.com")
        submit_twice()
        expect(page.get_by_role("status")).to_have_text("The search is saved.")
        expect(page.locator(".warning code").last).to_contain_text("elixir")
        expect(page.locator(".warning")).not_to_contain_text("`")
        expect(page.locator(".helptext code")).to_have_count(4)
        expect(page.get_by_label("Send mails")).to_contain_text("daily at 08:00")
        screenshot(f"board-{width}-search")
        page.get_by_label("Words").fill("elixir OR scala")
        click("Save search")
        expect(page.locator("form.row")).to_have_count(1)
        expect(page.locator("form.row")).to_contain_text("elixir OR scala, from 60,000")

        click("New job", "link")
        page.get_by_label("Title").fill("<b>Scala</b>")
        page.get_by_label("Salary").fill("70.000")
        submit_twice()
        page.go_back()
        page.reload()  # as when the browser has not kept the page, which then has a new token
        page.get_by_label("Title").fill("<b>Scala</b>")
        page.get_by_label("Salary").fill("70.000")
        click("Save job")
        click("Edit", "link")
        page.get_by_label("Text").fill("Remote.")
        click("Save job")
        expect(page.locator("main")).to_contain_text("salary of 70,000")
        screenshot(f"board-{width}-job")
        assert "Close this job?" in refuse_question(page, lambda: click("Stop hiring"))
        page.once("dialog", lambda dialog: dialog.accept())
        click("Stop hiring")
        click("Job board", "link")
        expect(page.locator("div.row")).to_contain_text("(closed)")
        click("<b>Scala</b>", "link")
        screenshot(f"board-{width}-closed")
        click("Reopen this job")
        click("Job board", "link")
        assert "Delete this search?" in refuse_question(page, lambda: click("Delete"))
        expect(page.locator("div.row")).to_have_text(["<b>Scala</b>, 70,000 Remote."])
        assert page.get_by_role("button", name="Pause").bounding_box()["height"] >= 44
        assert page.evaluate("document.documentElement.scrollWidth") <= width
        screenshot(f"board-{width}-index")

        site.post("/searches/1", delete="")  # as from another tab
        click("Pause")
        expect(page.get_by_role("status")).to_have_text("The search is deleted.")
        page.goto(f"{page.url}searches/1/edit")
        expect(page.get_by_text("It may have been deleted.")).to_be_visible()
