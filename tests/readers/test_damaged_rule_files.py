"""However a rule file is saved, cut off or damaged, `apply` loses none of its rules without an error.

The exceptions are those of the guide to rule sets: text without a closing mark may be cut off unnoticed, and
a file without a checksum may be changed into another valid one.
"""

import bz2
import gzip
import io
import json
import lzma
import random
import shutil
import zipfile
from collections.abc import Callable
from pathlib import Path
from typing import Any, NamedTuple

import pyarrow as pa
import pytest
import yaml
from pyarrow import parquet

from pubsub_cluster.base.errors import CallerError
from pubsub_cluster.cli.data.apply import RuleFiles
from pubsub_cluster.language.syntax.json_form import expression_from_any
from pubsub_cluster.readers import ReadOptions
from pubsub_cluster.readers.rules import file_kinds
from tests.readers.reading import tarred, zipped
from tests.support.rule_files import cloud_assembly
from tests.support.workbooks import flat, rewritten, saved, strict

pytestmark = pytest.mark.long

TRIES = 6
"""For each kind of file and of harm."""

ITEMS = [{"id": f"r{n}", "expr": f'price > {n}00 AND town = "Tromsø"', "owner": "ann"} for n in range(1, 5)]
ROWS = [list(ITEMS[0]), *(list(item.values()) for item in ITEMS)]
PATTERNS = {item["id"]: {"town": ["Tromsø"], "n": [n]} for n, item in enumerate(ITEMS)}
EXPORTED = [{"Name": name, "EventPattern": json.dumps(each)} for name, each in PATTERNS.items()]
TEMPLATE = {
    "Resources": {
        name: {"Type": "AWS::Events::Rule", "Properties": {"EventPattern": each}}
        for name, each in PATTERNS.items()
    }
}
RESOURCES = [
    {
        "address": f"aws_cloudwatch_event_rule.{name}",
        "mode": "managed",
        "type": "aws_cloudwatch_event_rule",
        "values": {"name": name, "event_pattern": json.dumps(each)},
    }
    for name, each in PATTERNS.items()
]


def document(value: Any) -> str:
    return json.dumps(value, indent=1, ensure_ascii=False) + "\n"


def columnar(write: Callable[[pa.Table, io.BytesIO], None]) -> bytes:
    write(pa.Table.from_pylist(ITEMS), file := io.BytesIO())
    return file.getvalue()


def write_arrow(table: pa.Table, file: io.BytesIO) -> None:
    with pa.ipc.new_file(file, table.schema) as writer:
        writer.write_table(table, max_chunksize=2)


def terraform(key: str) -> str:
    return document({"format_version": "1.0", key: {"root_module": {"resources": RESOURCES}}})


LINES = "".join(f"# rule {item['id']}\n{item['expr']}\n" for item in ITEMS)
OPEN_ENDED = {
    "rules.txt": LINES,
    "rules": LINES,
    "rules.ini": LINES,
    "rules.md": LINES,
    "rules.ndjson": "".join(json.dumps(item) + "\n" for item in ITEMS),
    "rules.csv": "".join(",".join(row) + "\n" for row in ROWS),
    "rules.tsv": "".join("\t".join(row) + "\n" for row in ROWS),
    "rules.yaml": yaml.safe_dump(ITEMS, allow_unicode=True),
    "template.yaml": yaml.safe_dump(TEMPLATE, allow_unicode=True),
}
CLOSED = {
    "rules.json": document(ITEMS),
    "export.json": document({"Rules": EXPORTED}),
    "template.json": document(TEMPLATE),
    "state.json": terraform("values"),
    "plan.json": terraform("planned_values"),
}
TEXTS = OPEN_ENDED | CLOSED
WORKBOOK = saved(Rules=ROWS)
FILES = {name: text.encode() for name, text in TEXTS.items()} | {
    "rules.xlsx": WORKBOOK,
    "strict.xlsx": rewritten(WORKBOOK, strict),
    "flat.xlsx": rewritten(WORKBOOK, flat),
    "rules.parquet": columnar(lambda table, file: parquet.write_table(table, file, row_group_size=2)),
    "rules.arrow": columnar(write_arrow),
}
FIRST = {"first.txt": b"first > 1\n"}


def deflated(members: dict[str, bytes]) -> bytes:
    with zipfile.ZipFile(file := io.BytesIO(), "w") as archive:
        for name, data in members.items():
            archive.writestr(zipfile.ZipInfo(name), data, zipfile.ZIP_DEFLATED)
    return file.getvalue()


CONTAINERS: dict[str, Callable[[str, bytes], bytes]] = {
    ".gz": lambda _, data: gzip.compress(data, mtime=0),
    ".bz2": lambda _, data: bz2.compress(data, 1),
    ".xz": lambda _, data: lzma.compress(data, preset=0),
    ".zip": lambda name, data: deflated(FIRST | {name: data}),
    ".stored.zip": lambda name, data: zipped(FIRST | {name: data}),
    ".tar.gz": lambda name, data: gzip.compress(tarred(FIRST | {name: data}), mtime=0),
    ".tar": lambda name, data: tarred(FIRST | {name: data}),
}


class Outcome(NamedTuple):
    rules: list[dict[str, Any]]
    is_stopped: bool  # by an error or a question


def applied(folder: Path, name: str, data: bytes) -> Outcome:
    """Return what `apply` makes of a folder with this file and a sound one."""
    (folder / "sound.txt").write_text("sound > 1\n")
    (path := folder / name).write_bytes(data)
    files = RuleFiles((str(folder),), "s", ReadOptions(), None)
    path.unlink()
    try:
        for rule in files.rules:
            expression_from_any(rule["expr"])
    except CallerError:
        return Outcome([], True)
    rules = [rule for rule in files.rules if rule["expr"] not in ("sound > 1", "first > 1")]
    return Outcome(rules, bool(files.bad or files.omissions.without_rules))


def whole(folder: Path, name: str) -> list[dict[str, Any]]:
    rules, is_stopped = applied(folder, name, FILES[name])
    assert len(rules) == len(ITEMS) and not is_stopped
    return rules


def cut(chance: random.Random, data: bytes) -> bytes:
    return data[: chance.choice([chance.randrange(len(data)), chance.randrange(len(data.rstrip(b"\0")))])]


def flipped(chance: random.Random, data: bytes) -> bytes:
    size = len(data.rstrip(b"\0"))
    at = chance.choice(
        [chance.randrange(size), chance.randrange(8), size - 1 - chance.randrange(min(size, 150))]
    )
    return data[:at] + bytes([data[at] ^ 1 << chance.randrange(8)]) + data[at + 1 :]


def zeroed(chance: random.Random, data: bytes) -> bytes:
    """Overwrite a stretch with zeros, as a crash may."""
    at = chance.choice([0, chance.randrange(len(data.rstrip(b"\0")))])
    size = min(chance.choice([16, 64, 512]), len(data) - at)
    return data[:at] + bytes(size) + data[at + size :]


@pytest.mark.parametrize("name", FILES)
def test_saving_in_another_way_keeps_all_rules(tmp_path: Path, name: str) -> None:
    chance, rules = random.Random(name), whole(tmp_path, name)
    for ending in ("", *CONTAINERS) * 2:
        data, how = FILES[name], None
        if name in TEXTS:
            encodings = ["utf-8", "utf-8-sig", "utf-16", "utf-32"]
            how = chance.choice(["\n", "\r\n", "\r"]), chance.choice(encodings)
            data = TEXTS[name].replace("\n", how[0]).encode(how[1])
        data = CONTAINERS[ending](name, data) if ending else data
        assert applied(tmp_path, name + ending, data) == (rules, False), (ending, how)


@pytest.mark.parametrize("name", TEXTS)
def test_mixed_line_ends_lose_no_rule(tmp_path: Path, name: str) -> None:
    chance, rules = random.Random(name), whole(tmp_path, name)
    for _ in range(TRIES):
        ends = ["\n"] * 6 + ["\r\n", "\r", "\u2028"]
        text = "".join(line + chance.choice(ends) for line in TEXTS[name].splitlines())
        found = applied(tmp_path, name, text.encode())
        assert found.is_stopped or len(found.rules) == len(rules), text


@pytest.mark.parametrize("name", FILES)
def test_a_cut_is_noticed_unless_the_rest_is_a_valid_file(tmp_path: Path, name: str) -> None:
    chance, rules = random.Random(name), whole(tmp_path, name)
    for data in (b"", *(cut(chance, FILES[name]) for _ in range(2 * TRIES))):
        found = applied(tmp_path, name, data)
        if found.is_stopped or found.rules == rules:
            continue
        assert name in OPEN_ENDED and found.rules, data
        assert found.rules[:-1] == rules[: len(found.rules) - 1], data
        if name.endswith(("sv", "ndjson")):  # a row is cut at most in its last cell
            assert found.rules[-1]["expr"] == rules[len(found.rules) - 1]["expr"], data


@pytest.mark.parametrize("name", FILES)
def test_damage_loses_no_rule(tmp_path: Path, name: str) -> None:
    chance, rules = random.Random(name), whole(tmp_path, name)
    for harm in (zeroed,) * TRIES + (flipped,) * TRIES * (name not in TEXTS):
        found = applied(tmp_path, name, data := harm(chance, FILES[name]))
        assert found.is_stopped or len(found.rules) == len(rules), data
        assert found.is_stopped or found.rules == rules or not name.endswith(".xlsx"), data


@pytest.mark.parametrize("harm", [cut, flipped, zeroed])
@pytest.mark.parametrize("ending", CONTAINERS)
def test_harm_to_a_container_loses_no_rule(tmp_path: Path, ending: str, harm: Any) -> None:
    chance = random.Random(ending)
    for name in chance.choices(list(FILES), k=2 * TRIES):
        if ending == ".tar" and harm is not cut:  # its members have no checksum
            name = "rules.xlsx"
        found = applied(tmp_path, name + ending, data := harm(chance, CONTAINERS[ending](name, FILES[name])))
        assert found.is_stopped or found.rules == whole(tmp_path, name), (name, data)


TAR = tarred(FIRST | {"rules.txt": FILES["rules.txt"]})
NESTED = zipped({"rules.xlsx": WORKBOOK} | FIRST)
NOT_WHOLE = {
    "between-members.tar": TAR[:1024],
    "header.tar": TAR[:1030] + b"x" + TAR[1031:],
    "zeros.tar": TAR[:1024] + bytes(512) + TAR[1536:],
    "after-inner.zip": NESTED[: NESTED.index(WORKBOOK) + len(WORKBOOK)],
    "signature.zip": b"PK",
    "first-word.csv": b"id",
    "return-after-header.csv": FILES["rules.csv"].replace(b"\n", b"\r", 1),
    "offsets.arrow": FILES["rules.arrow"].replace(b"\2\0\0\0\4\0\0\0", b"\5\0\0\0\4\0\0\0"),
    "no-members.zip": zipped({}),
    "two-sheets.xlsx": saved(New=ROWS[:2], Rules=ROWS),
    "two-tables.csv": b"expr\na > 1\n\nid,expr,owner\nb,b > 1,ann\nc,c > 1,ann\n",
    "two-tables.xlsx": saved(Rules=[["expr"], ["a > 1"], [], *ROWS]),
    "first-page.json": document({"Rules": EXPORTED, "NextToken": "x"}).encode(),
    "token-first.json": document({"NextToken": "x", "Rules": EXPORTED}).encode(),
}


@pytest.mark.parametrize("name", NOT_WHOLE)
def test_rare_gaps_are_noticed(tmp_path: Path, name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(file_kinds, "LINE_SIZE_BYTES_MAX", 100)  # a longer export is read rule by rule
    assert applied(tmp_path, name, NOT_WHOLE[name]).is_stopped


MANIFEST = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: x}\n"


@pytest.mark.parametrize(
    ("name", "text", "line"),
    [
        ("r.yaml", f"{MANIFEST}---\nid: b\nexpr: a > 1\n", 1),
        ("r.yaml", f"{MANIFEST}---\n{MANIFEST}---\n- expr: a > 1\n", 1),
        ("rules.md", "price > 100\nqty > 5\n```\n", 3),
        ("rules.md", "```text\nprice > 100\nqty > 5\n```\n", 1),
        ("README.md", "price > 100\nqty > 5\nn >> 1\n", 3),
        ("README.md", "```\nprice > 100\nqty > 5\n", 1),
        ("rules.py", "price >> 100\nqty > 5\n", 1),
        ("alerts.ini", '# alerts\na = 1\nb = 2\nc = "3\n', 4),
        ("pods.yaml", f"{MANIFEST}---\n{MANIFEST}---\n", None),
        ("README.md", "# Rules\n\n```\nprice > 100\nqty > 5\n```\n", None),
        ("README.md", "Write them like this, please:\n\n    price > 100\n    qty > 5\n", None),
        ("usage.md", "# Usage\n\nWrite a rule, like this:\n\n```\nprice > 100\n```\n", None),
        ("pyproject.toml", '[project]\nname = "a"  # short\nversion = "1"\ndependencies = ["b>1"]\n', None),
        ("deploy.py", "import os\nx = 1\nprint(x)\n", None),
    ],
)
def test_a_skipped_file_is_in_doubt_if_it_has_rules(
    tmp_path: Path, name: str, text: str, line: int | None
) -> None:
    (tmp_path / name).write_text(text)
    (tmp_path / "sound.txt").write_text("sound > 1\n")
    files = RuleFiles((str(tmp_path),), "s", ReadOptions(), None)
    assert (
        len(files.rules) == 1 and not files.bad and bool(files.omissions.without_rules) == (line is not None)
    )
    doubts = files.omissions.without_rules.values()
    assert [doubt.rpartition(" in line ")[2] for doubt in doubts] == [str(line)] * bool(line)


@pytest.mark.parametrize("has_marker", [True, False])
@pytest.mark.parametrize(
    "lost", [None, "Shop.template.json", ".nested.template.json", "Prod.template.json", "assembly-Test/"]
)
def test_a_missing_template_of_the_cdk_is_noticed(tmp_path: Path, lost: str | None, has_marker: bool) -> None:
    members = cloud_assembly()
    stack, manifest = (json.loads(members[f"cdk.out/{name}.json"]) for name in ("Shop.template", "manifest"))
    metadata = {"aws:asset:path": "ShopInner1A2B.nested.template.json"}
    stack["Resources"]["Inner"] = {"Type": "AWS::CloudFormation::Stack", "Metadata": metadata}
    del manifest["artifacts"]["A"]  # the list of assets would also tell
    members["cdk.out/Shop.template.json"] = json.dumps(stack).encode()
    members["cdk.out/manifest.json"] = json.dumps(manifest).encode()
    kept = {
        name: data
        for name, data in members.items()
        if not (lost and lost in name) and (has_marker or not name.endswith("/cdk.out"))
    }
    (packed := tmp_path / "build.zip").write_bytes(zipped(kept))
    shutil.unpack_archive(packed, tmp_path / "app")
    for given in (packed, tmp_path / "app"):
        errors = [str(bad.error) for bad in RuleFiles((str(given),), "s", ReadOptions(), None).bad]
        assert [f"{(lost or '').rstrip('/')} is missing" in each for each in errors] == [True] * bool(lost)
