"""Window sizes and steps that the browser tests share."""

SIZES = {"desktop": {"width": 1280, "height": 800}, "phone": {"width": 390, "height": 844}}


def click(page, name):
    page.get_by_role("button", name=name, exact=True).click()


def refuse_question(page, action):
    """Do something that must ask first, say no, and return the question."""
    page.once("dialog", lambda dialog: dialog.dismiss())
    with page.expect_event("dialog") as asked:
        action()
    return asked.value.message
