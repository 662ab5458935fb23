"""The manual's blocks of commands, and a visitor of the job board."""

import re

from tests.support.operator_shell import ROOT


def recipe(text, page="operations/deploy.md"):
    """The one block of a page that contains `text`."""
    blocks = re.findall(r"```\w+\n(.*?)```", (ROOT / "docs" / page).read_text(), re.DOTALL)
    [block] = [one for one in blocks if text in one]
    return block


def post(machine, path, fields):
    """Submit a form of the job board, as a browser does."""
    machine.wait_for(f"curl -sf --cookie-jar /tmp/cookies 127.0.0.1:8000{path}")
    token = machine.run("awk '/csrftoken/ { print $NF }' /tmp/cookies")
    form = f"--cookie /tmp/cookies --data 'csrfmiddlewaretoken={token}&{fields}'"
    assert machine.run(f"curl -s {form} --write-out '%{{http_code}}' 127.0.0.1:8000{path}") == "302"


def save_search(machine):
    post(machine, "/searches/new", "email=ann@example.com&words=python&rate=instant")


def expect_mail(machine, log, title):
    """Post a job that fits the search and one that does not. The command `log` prints the site's mails."""
    post(machine, "/jobs/new", "title=Cook")
    post(machine, "/jobs/new", f"title={title}")
    machine.wait_for(f"{log} | grep {title}")
    mails = machine.run(log)
    assert mails.count(title) == 1 and "Cook" not in mails and "To: ann@example.com" in mails, mails
