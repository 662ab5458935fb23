"""One run of ``match``: reads the logs, reports detections, and accounts for what was not checked."""

import gc
from bisect import bisect_left
from collections import Counter
from collections.abc import Sequence
from functools import partial
from itertools import groupby

from pubsub_cluster.base.errors import EventError
from pubsub_cluster.cli.common import note
from pubsub_cluster.cli.inputs import print_bad, print_note
from pubsub_cluster.cli.output.progress import Progress
from pubsub_cluster.cli.output.render import counted
from pubsub_cluster.cli.rules.detections import DetectionPrinter
from pubsub_cluster.cli.rules.field_search import FieldSearch
from pubsub_cluster.cli.rules.idle_rules import IdleRules
from pubsub_cluster.file_matching.coverage import Coverage, probes
from pubsub_cluster.file_matching.detector import Detector, Matcher
from pubsub_cluster.file_matching.event_form import Event
from pubsub_cluster.file_matching.matching import EngineMatcher
from pubsub_cluster.file_matching.report import Totals
from pubsub_cluster.file_matching.rules import RuleBook
from pubsub_cluster.file_matching.warm_up import WarmUpMatcher, match_parts
from pubsub_cluster.readers import BadLine, Block, Reader, ReadOptions, parse_line
from pubsub_cluster.readers.containers import Input
from pubsub_cluster.readers.logs.exports import advice, omissions
from pubsub_cluster.readers.logs.origin import has_origin
from pubsub_cluster.readers.reader import with_lines
from pubsub_cluster.sigma_rules.logsources import LogSources
from pubsub_cluster.system.memory import release_code_pages, release_memory

BAD_LINES_SHOWN_MAX = 20
SMALL_INPUT_BYTES_MAX = 4 << 20
"""For more input than this, the Windows rules are indexed before the first event."""
DECODED_EVENTS_MAX = 5_000
COMPILER = "libllvmlite"
"""Library whose pages can be released once the kernels are loaded."""
_UNKNOWN_ADVICE = "Name the log source with --logsource, or rename the fields with --map."


class MatchRun:
    """Matches the files `events` against `book`.

    Attributes
    ----------
    totals : Totals
        Detections by rule, with the path of the first.
    coverage : Coverage
        Of all files.
    has_gaps : bool
        A whole file or the whole input was not checked, or dates were compared wrongly.
    """

    def __init__(
        self,
        book: RuleBook,
        table: LogSources,
        renamed: dict[str, str],
        events: Sequence[Input],
        options: ReadOptions,
    ) -> None:
        self.book = book
        self.reader = Reader(events, options, on_bad=self._on_bad, on_note=print_note)
        self.totals = Totals(book.rules)
        self.coverage = Coverage()
        self.has_gaps = False
        self._form = book.form(renamed, table)
        self._size_bytes = self.reader.size_bytes()
        self._name_of_path: dict[str, str] = {}
        is_small = book.is_sigma and (self._size_bytes or 0) <= SMALL_INPUT_BYTES_MAX
        matcher: Matcher
        if book.is_sigma:
            expressions = [*book.expressions, *probes(table, (rule.logsource for rule in book.rules))]
            # The keywords of other logs would slow down the search in every Windows event.
            others = dict(enumerate(expressions))
            windows = {
                i: others.pop(i) for i, rule in enumerate(book.rules) if rule.logsource.product == "windows"
            }
            parts = [WarmUpMatcher(part, _indexed) for part in (windows, others) if part]
            matcher = partial(match_parts, parts)
            if not is_small:
                parts[0].build_index()
        else:
            matcher, expressions = _indexed(book), book.expressions
        self.detector = Detector(
            expressions,
            matcher,
            self.reader.bad,
            self._form,
            decoded_max=DECODED_EVENTS_MAX if is_small else 0,
        )

    def read(self, printer: DetectionPrinter | None) -> None:
        """Match all events of all files."""
        tally, idle, fields = self.detector.tally, IdleRules(), FieldSearch(self.book.expressions, self._form)
        with Progress("Matching", self._size_bytes, "B") as bar:
            blocks = self.reader.blocks(tables=self.detector.takes_tables)
            for path, blocks_of_file in groupby(blocks, lambda block: block.path):
                file = Coverage()
                for block in blocks_of_file:
                    if path not in self._name_of_path and (lacking := omissions(b"".join(block.lines[:1]))):
                        _warn(f"{path}: {lacking}")
                    self._name_of_path[path] = block.file
                    fields.add(block)
                    if not self.book.is_sigma:
                        idle.add(block)
                    self._match(block, file, printer)
                    bar.advance(block.stored_bytes, f"{tally.event_count:,} events")
                file.event_count = tally.event_count - self.coverage.event_count
                self._account_for(path, file)
        for cause in idle.misread_dates(self.book, self._form):
            note(f"Error: {cause}")
            self.has_gaps = True
        for cause in idle.causes(self.book, self._form, {each.rule.id for each in self.totals.sorted()}):
            _warn(cause)
        if not self.coverage.uncovered_count and (warning := fields.warning(self.reader.columns)):
            _warn(warning)
            self.has_gaps |= not self.totals.detection_count
        for old in sorted(self._form.unused):
            _warn(f"the mapping {old}={self._form.renamed[old]} applied to no event.")
        if not (self.reader.file_count or self.reader.bad_count):
            _warn("no file was read.")
            self.has_gaps = True
        if tally.event_count and (not self.book.rules or self.coverage.uncovered_count == tally.event_count):
            self.has_gaps = True

    def short_names(self) -> dict[str, str]:
        """Return for each path the file's name, or the path itself if several files have that name."""
        counts = Counter(self._name_of_path.values())
        return {path: name if counts[name] == 1 else path for path, name in self._name_of_path.items()}

    def _match(self, block: Block, file: Coverage, printer: DetectionPrinter | None) -> None:
        rules = self.book.rules
        unknown, uncovered = len(rules), len(rules) + 1  # the positions of the probes
        needs_events = printer is not None and (
            printer.with_event or block.table is None or has_origin(block.table.column_names)
        )
        for record_idx, positions in self.detector.indexed_matches(block):
            line = block.numbers[record_idx]
            if positions[-1] >= unknown:
                if unknown in positions and not file.unknown_count:
                    # Reported at once, because a pipe may never end.
                    remedy = advice(self._event(block, record_idx)) or _UNKNOWN_ADVICE
                    _warn(f"{block.path}:{line}: the event is of no known log source. {remedy}")
                file.unknown_count += unknown in positions
                file.uncovered_count += uncovered in positions
                positions = positions[: bisect_left(positions, unknown)]
            for position in positions:
                self.totals.add(position, block.path, line)
            if printer is not None and positions:
                event = self._event(block, record_idx) if needs_events else {}
                matched = (rules[at] for at in positions)
                printer.print(matched, block.file, line, block.path, event, block.entry(record_idx))

    def _event(self, block: Block, record_idx: int) -> Event:
        text = with_lines(block).lines[record_idx]
        event = self._form.unwrapped(dict(parse_line(text) or {}))
        try:
            return self._form.flattened(event) if self._form.renamed else event
        except EventError:  # a field that no rule reads exceeds a limit
            return event

    def _account_for(self, path: str, file: Coverage) -> None:
        self.coverage.event_count += file.event_count
        self.coverage.unknown_count += file.unknown_count
        self.coverage.uncovered_count += file.uncovered_count
        events = counted(file.event_count, "event")
        if file.unknown_count:
            _warn(f"{path}: {file.unknown_count:,} of {events} not recognised.")
            self.has_gaps |= file.unknown_count == file.event_count
        if self.book.rules and file.unknown_count < file.event_count == file.uncovered_count:
            _warn(f"{path}: no rule is for the log source of its {events}.")

    def _on_bad(self, bad: BadLine) -> None:
        if self.reader.bad_count <= BAD_LINES_SHOWN_MAX or not bad.line:
            print_bad(bad)
        if self.reader.bad_count == BAD_LINES_SHOWN_MAX + 1:
            note("Further bad lines are counted but not shown.")


def _warn(text: str) -> None:
    note(f"Warning: {text}")


def _indexed(book: RuleBook) -> EngineMatcher:
    from pubsub_cluster.embedded import Engine

    # For Sigma rules, a build from sampled events costs more than it saves.
    engine = Engine(schema=book.schema, sampling=not book.is_sigma)
    release_code_pages(COMPILER)
    matcher = EngineMatcher(engine, book)
    # The loaded rules live until exit, so exclude them from garbage collection.
    gc.collect()
    gc.freeze()
    release_memory()
    release_code_pages(COMPILER)
    return matcher
