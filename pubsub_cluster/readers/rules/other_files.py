"""Judges by its content a text file whose name suggests something other than rules, such as ``rules.ini``.

Its start is read on trial. That alone does not decide: ``x = 1`` in a script is a valid expression, and so is
the example in a README.
"""

from __future__ import annotations

import enum
import re
from collections import Counter
from collections.abc import Callable, Iterator
from itertools import islice
from typing import Any, TypeAlias

from pubsub_cluster.base.errors import CallerError
from pubsub_cluster.language.syntax.json_form import expression_from_any
from pubsub_cluster.readers.containers import UnsupportedFormatError
from pubsub_cluster.readers.csv_dialect import SAMPLE_SIZE_BYTES
from pubsub_cluster.readers.source import Source

TRIAL_RECORDS_MAX = 100
FORMATS_REMEDY = "Rules are read from text lines, JSON, YAML, CSV, Excel and Parquet."

Trial: TypeAlias = Callable[[bytes, str | None], Iterator[dict[str, Any] | None]]
"""Reads text in a dialect, and yields each rule or queue; None for each record that is refused."""

_DOCUMENTATION, _CONFIGURATION = "documentation", "a tool's configuration"
_KNOWN_NAMES = {
    _DOCUMENTATION: r"readme(\.(txt|md|markdown|mdx|rst|adoc))?"
    r"|(?-i:LICEN[CS]E|COPYING|NOTICE|CHANGELOG|CONTRIBUTING|AUTHORS|CODEOWNERS|OWNERS)(\.(txt|md|rst))?",
    "source code": r".*\.(py|[cm]?js|tsx?|sh|bash|ps1|bat|go|java|rb|rs|cs|css|mk)"
    r"|(make|docker|jenkins|just)file",
    "a Terraform source file": r".*\.(tf|tfvars|hcl)",
    "a placeholder": r"\.(git)?keep",
    _CONFIGURATION: r".*\.lock|requirements[\w-]*\.txt"
    r"|\.(\w+ignore|git(attributes|modules)?|editorconfig|env(\.\w+|rc)?|[\w-]+-version|yamllint|cfnlintrc)"
    r"|(package(-lock)?|tsconfig|cdk|renovate)\.json"
    r"|(\.pre-commit-config|\.gitlab-ci|mkdocs|dependabot|samconfig|buildspec)\.ya?ml"
    r"|(\..*|pyproject|ruff|uv|cargo|rustfmt|clippy|samconfig|setup|pyvenv|tox|pytest|mypy|gradle[\w-]*"
    r"|application[\w-]*|log4j2?|sonar-project)\.(toml|ini|cfg|properties)",
}
_GENERAL_ENDINGS = {
    _DOCUMENTATION: r".*\.(md|markdown|mdx|rst|adoc)",
    _CONFIGURATION: r".*\.(toml|ini|cfg|properties)",
}
_NAMES = [
    (re.compile(names, re.IGNORECASE), what, table is _KNOWN_NAMES)
    for table in (_KNOWN_NAMES, _GENERAL_ENDINGS)
    for what, names in table.items()
]
# A code fence, or a section such as [tool.ruff].
_MARKUP = re.compile(rb"(?m)^(```|~~~|\[\[?[A-Za-z_][\w.:* -]*\]\]?[ \t\r]*$)")
_RULE_LIKE = re.compile(rb'(?m)^\(?[\w.]+ *([=<>]|!=| (IN|LIKE|BETWEEN|CONTAINS) )|^\{"|^(- +|  )expr:|\0')
_RULE_DOCUMENT = re.compile(
    rb'(?s)[\s\[]*\{.*?"(expr|EventPattern|FilterPolicy|Resources|format_version)" *:'
)
_SETTING = re.compile(r"""[\w.-]+ *= *("[^"]*"|'[^']*'|\S+)""")
_TERRAFORM_RULE = re.compile(rb"\b(event_pattern|filter_policy|filter_criteria)\b")


class NoRulesError(UnsupportedFormatError):
    """A file is known to hold no subscriptions."""


class DoubtfulFileError(UnsupportedFormatError):
    """A file seems to hold no subscriptions, but a rule file that was damaged may look the same."""


class _Record(enum.Enum):
    RULE = "can only be a rule"
    SETTING = "a rule that may also be a setting, such as port = 80"
    WORD = "a rule that may also be prose"
    REFUSED = "no rule"


def refuse_other_file(source: Source, dialect: str | None, trial: Trial) -> None:
    """Raise `UnsupportedFormatError` if both the name and the content say that this is no rule file."""
    named = next((each for each in _NAMES if each[0].fullmatch(source.name)), None)
    if named is None or (source.is_named and not source.head.strip()):
        return
    _, what, is_known = named
    head = source.head
    if source.suffix == ".tf" and _TERRAFORM_RULE.search(head):
        raise UnsupportedFormatError(what, "Give the output of `terraform show -json` instead.")
    remedy = f"{FORMATS_REMEDY} If it holds rules, give it an ending such as .txt to see their errors."
    has_markup = _MARKUP.search(head) is not None
    if has_markup and (is_known or what == _DOCUMENTATION):
        raise NoRulesError(what, remedy)
    if is_known and not source.is_named:
        # Many a tool's JSON would pass for a bare pattern.
        records = _records(source, None if dialect in ("eventbridge", "sns") else dialect, trial)
        seen = set()
        for record in records:
            seen.add(record)
            if record is _Record.REFUSED:
                break
        if _Record.REFUSED in seen or _Record.RULE not in seen:
            raise NoRulesError(what, remedy)
        return
    counts = Counter(_records(source, dialect, trial))
    rule_count, refused_count = counts[_Record.RULE], counts[_Record.REFUSED]
    valid_count = rule_count + counts[_Record.SETTING]
    if has_markup:
        raise (DoubtfulFileError if rule_count else NoRulesError)(what, remedy)
    if not refused_count and (valid_count or (source.is_named and not is_known)):
        if not rule_count and not source.is_named:
            source.note("its lines were read as rules. If they are settings, move it out of the folder.")
        return
    is_example = what == _DOCUMENTATION and re.search(rb"(?m)^(    |\t)\S", head)
    if (rule_count or source.is_named) and valid_count > refused_count and not is_example:
        return
    if _RULE_DOCUMENT.match(head) or (source.is_named and valid_count and not is_known):
        return
    if refused_count and not _RULE_LIKE.search(head):
        raise NoRulesError(what, remedy)
    raise DoubtfulFileError(what, remedy)


def _records(source: Source, dialect: str | None, trial: Trial) -> Iterator[_Record]:
    head = source.head
    if len(head) >= SAMPLE_SIZE_BYTES:
        head = head.rpartition(b"\n")[0] or head
    is_requirements = source.name.lower().startswith("requirements")
    for item in islice(trial(head, dialect), TRIAL_RECORDS_MAX):
        if item is None:
            yield _Record.REFUSED
        elif item.keys() != {"expr"}:  # a queue, or a rule with an id or the like
            yield _Record.RULE
        elif not _is_valid(expression := item["expr"]):
            yield _Record.REFUSED
        elif not isinstance(text := expression, str) and not isinstance(text := text.get("filter"), str):
            yield _Record.RULE
        elif re.fullmatch(r"\[?[\w .:-]*\]?", text):
            yield _Record.WORD
        elif _SETTING.fullmatch(text) or (is_requirements and re.fullmatch(r"[\w.-]+ *[<>=!]+ *\d\S*", text)):
            yield _Record.SETTING
        else:
            yield _Record.RULE


def _is_valid(expression: Any) -> bool:
    try:
        expression_from_any(expression)
    except CallerError:
        return False
    return True
