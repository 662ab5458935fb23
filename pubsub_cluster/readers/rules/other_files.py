"""Judges by its content a text file whose name suggests something other than rules, such as ``rules.ini``.

Its start is read on trial. That alone does not decide: ``x = 1`` in a script is a valid expression, and so is
the example in a README.
"""

import enum
import re
from collections import Counter
from collections.abc import Callable, Iterator
from itertools import islice
from typing import Any, TypeAlias

from pubsub_cluster.base.errors import CallerError
from pubsub_cluster.language.dialects.exports import Incomplete
from pubsub_cluster.language.syntax.json_form import expression_from_any
from pubsub_cluster.readers.containers import UnsupportedFormatError
from pubsub_cluster.readers.csv_dialect import SAMPLE_SIZE_BYTES
from pubsub_cluster.readers.source import Source

TRIAL_RECORDS_MAX = 100
FORMATS_REMEDY = "Rules are read from text lines, JSON, YAML, CSV, Excel and Parquet."

Tried: TypeAlias = tuple[int, dict[str, Any] | None]
"""The number of a record, and its rule or queue; None if it is refused."""
Trial: TypeAlias = Callable[[bytes, str | None], Iterator[Tried]]
"""Reads text in a dialect."""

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
_MARKUP = re.compile(rb"(?m)^(```.*|~~~.*|\[\[?[A-Za-z_][\w.:* -]*\]\]?[ \t\r]*$)")
# A block between two fences, or an indented line.
_EXAMPLE = re.compile(rb"(?m)^(```|~~~)(?s:.*?)\n\1.*|^(    |\t).*")
_RULE_LIKE = re.compile(rb'(?m)^\(?[\w.]+ *([=<>]|!=| (IN|LIKE|BETWEEN|CONTAINS) )|^\{"|^(- +|  )expr:|\0')
_RULE_DOCUMENT = re.compile(
    rb'(?s)[\s\[]*\{.*?"(expr|EventPattern|FilterPolicy|Resources|format_version)" *:'
)
_SETTING = re.compile(r"""[\w.-]+\s*=\s*("([^"\\]|\\.)*"|'[^']*'|\S+)(\s+#.*)?""")
_SETTINGS_NAME = re.compile(r"(deploy(ment)?|cluster|settings|config(uration)?|env(ironment)?)\.\w+", re.I)
_TERRAFORM_RULE = re.compile(rb"\b(event_pattern|filter_policy|filter_criteria)\b")


class NoRulesError(UnsupportedFormatError):
    """A file is known to hold no subscriptions."""


class SettingsError(NoRulesError):
    """A file is taken for settings. `rules` are what its start would give as a rule file."""

    def __init__(self, remedy: str, tried: Iterator[Tried]) -> None:
        super().__init__(_CONFIGURATION, remedy)
        self.rules = [item for _, item in tried if item is not None]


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
    if is_known and not source.is_named and dialect in ("eventbridge", "sns"):
        dialect = None  # many a tool's JSON would pass for a bare pattern
    if len(head) >= SAMPLE_SIZE_BYTES:
        head = head.rpartition(b"\n")[0] or head

    def tried(text: bytes) -> list[tuple[int, _Record]]:
        records = islice(trial(text, dialect), TRIAL_RECORDS_MAX)
        return [(number, _judged(source, item)) for number, item in records]

    def has_own_rules() -> bool:
        """Return whether the file has rules that are neither examples nor settings that resemble rules."""
        is_text = what == _DOCUMENTATION
        is_all_fenced = not is_known and head.lstrip().startswith((b"```", b"~~~"))
        text = _EXAMPLE.sub(b"", head) if is_text and not is_all_fenced else head
        own = Counter(record for _, record in tried(_MARKUP.sub(b"", text)))
        if not is_known and not is_text:
            return own[_Record.RULE] > 0
        # Among much prose or code, a line may be a valid expression by chance.
        return own[_Record.RULE] >= max(own[_Record.REFUSED] + (0 if is_text else own[_Record.SETTING]), 1)

    if markup := _MARKUP.search(head):
        line = head.count(b"\n", 0, markup.start()) + 1
        raise _doubt(what, line, remedy) if has_own_rules() else NoRulesError(what, remedy)
    records = tried(head)
    counts = Counter(record for _, record in records)
    rule_count, refused_count = counts[_Record.RULE], counts[_Record.REFUSED]
    valid_count = rule_count + counts[_Record.SETTING]
    line = next((number for number, record in records if record is _Record.REFUSED), 0)
    may_be_settings = what == _CONFIGURATION and valid_count and not rule_count and not source.is_named
    if may_be_settings and (is_known or _SETTINGS_NAME.fullmatch(source.name)):
        raise SettingsError(remedy, trial(head, dialect))
    if is_known and not source.is_named:
        if rule_count and not refused_count:
            return
        raise _doubt(what, line, remedy) if rule_count and has_own_rules() else NoRulesError(what, remedy)
    if not refused_count and (valid_count or (source.is_named and not is_known)):
        if may_be_settings:  # reading them and skipping them may both be wrong
            source.note(
                Incomplete(
                    "its lines may be rules or settings. If they are rules, give it the ending .txt or name "
                    "it directly. Otherwise, move it out of the folder."
                )
            )
        return
    is_example = what == _DOCUMENTATION and re.search(rb"(?m)^(    |\t)\S", head)
    if (rule_count or source.is_named) and valid_count > refused_count and not is_example:
        return
    if _RULE_DOCUMENT.match(head) or (source.is_named and valid_count and not is_known):
        return
    if refused_count and not _RULE_LIKE.search(head) and not (rule_count and has_own_rules()):
        raise NoRulesError(what, remedy)
    raise _doubt(what, line, remedy) if refused_count else DoubtfulFileError(what, remedy)


def _doubt(what: str, line: int, remedy: str) -> DoubtfulFileError:
    # The line is not quoted, because a configuration may hold passwords.
    place = f" in line {line}" if line else ""
    return DoubtfulFileError(f"{what}, or a rule file with an error{place}", remedy)


def _judged(source: Source, item: dict[str, Any] | None) -> _Record:
    if item is None:
        return _Record.REFUSED
    if item.keys() != {"expr"}:  # a queue, or a rule with an id or the like
        return _Record.RULE
    if not is_valid(expression := item["expr"]):
        return _Record.REFUSED
    if not isinstance(text := expression, str) and not isinstance(text := text.get("filter"), str):
        return _Record.RULE
    if re.fullmatch(r"\[?[\w .:-]*\]?", text):
        return _Record.WORD
    is_requirements = source.name.lower().startswith("requirements")
    if _SETTING.fullmatch(text) or (is_requirements and re.fullmatch(r"[\w.-]+ *[<>=!]+ *\d\S*", text)):
        return _Record.SETTING
    return _Record.RULE


def is_valid(expression: Any) -> bool:
    """Return whether text or JSON is an expression."""
    try:
        expression_from_any(expression)
    except CallerError:
        return False
    return True
