"""Prepares log lines for ``publish --sigma``, and warns if they were not understood."""

from pathlib import Path

import msgspec

from pubsub_cluster.base.errors import EventError
from pubsub_cluster.cli.common import note
from pubsub_cluster.cli.sigma.options import logsource_table, sigma_form
from pubsub_cluster.file_matching.coverage import probes
from pubsub_cluster.language.reference.naive import compile_expression
from pubsub_cluster.readers.logs.exports import advice

FIELD_SETS_MAX = 1_024
_ADVICE = "Load its rules with --logsource, or rename the fields with --map."


class LogLines:
    """Normalises lines. Testing the log source is slow, so it is done once per set of field names."""

    def __init__(self, renamed: dict[str, str], logsources_file: Path | None) -> None:
        self._form = sigma_form(renamed, logsources_file)
        self._is_unknown = compile_expression(probes(logsource_table(logsources_file), ())[0])
        self._tested: set[int] = set()
        self._is_testing = True

    def __call__(self, line: bytes) -> bytes:
        """Return a normalised line. An invalid line stays as it is, for the cluster to refuse."""
        try:
            if (event := self._form.flat(line)) is None:
                return line
            if self._is_testing and (names := hash(tuple(event))) not in self._tested:
                self._tested.add(names)
                self._is_testing = len(self._tested) < FIELD_SETS_MAX
                if self._is_unknown(self._form.values(event)):
                    self._is_testing = False
                    note(f"Warning: an event is of no known log source. {advice(event) or _ADVICE}")
            return msgspec.json.encode(self._form.seen(event))
        except EventError:
            return line
