"""Releases stored the phrase of a check already split into words. Such a catalogue is compiled again."""

from contextlib import contextmanager

import pytest

from pubsub_cluster.coordinator.storage.change_log import ChangeLog
from pubsub_cluster.language.checks import storage
from pubsub_cluster.language.events import flatten_event
from pubsub_cluster.language.expression import Atom, Operator
from pubsub_cluster.language.reference.normal_form import form_holds
from pubsub_cluster.registry.snapshots import newest_snapshot
from pubsub_cluster.shm.files.layout_folder import is_current, map_part
from tests.support.kept_catalogue import SCHEMA, new_registry, snapshot_of
from tests.support.layout_folders import build_folder

RULE = {"id": "it", "expr": 'ALL a (@ CONTAINS WORDS "Ver\u00adein")'}


@contextmanager
def written_by(is_release):
    current = storage._shape

    def released(node, constants):
        if not isinstance(node, Atom) or node.operator is not Operator.WORDS:
            return current(node, constants)
        constants.append("* Ver ein *")
        return ["atom", node.attribute, node.operator, True, False, None]

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(storage, "_shape", released if is_release else current)
        yield


@pytest.mark.parametrize("is_release", [True, False])
def test_only_a_released_layout_part_is_compiled_again(is_release, tmp_path):
    with written_by(is_release):
        [path] = build_folder(tmp_path, [RULE]).paths
    assert is_current(path) is not is_release
    form = map_part(path).catalogue.normal_form(0)
    assert storage.check_of(form).condition.value == "Ver\u00adein"
    assert form_holds(form, flatten_event({"a": "Verein"}))


@pytest.mark.parametrize("is_release", [True, False])
def test_only_a_released_snapshot_is_skipped(is_release, tmp_path):
    registry, store = new_registry(), ChangeLog(tmp_path, "full")
    store.start()
    with written_by(is_release):
        store.commit([registry.stage_subscribe(dict(RULE))[0]])
    registry.apply(1)
    store.close()
    snapshot_of(registry, store, tmp_path)
    with newest_snapshot(tmp_path, store.lineage, SCHEMA, registry.version) as found:
        assert (found is None) is is_release
