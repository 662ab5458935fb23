"""Owners keep their numbers and tenants, however many there are."""

from unittest import mock

import numpy as np
import pytest

from pubsub_cluster.base.errors import LimitError
from pubsub_cluster.base.tenants import qualified, tenant_key
from pubsub_cluster.language.subscription import PAUSED
from pubsub_cluster.shm.catalogue import CatalogueReader, CatalogueWriter, NewRow, owners
from pubsub_cluster.shm.catalogue.packed import pack_catalogue
from pubsub_cluster.shm.catalogue.store import CatalogueStore
from pubsub_cluster.shm.catalogue.tenants import RowTenants


def rows_of(names):
    return [NewRow(1, "id", name, PAUSED) for name in names]


@pytest.mark.parametrize("odd", ["é", "\0"])
def test_owners_beyond_the_dictionary_are_stored_once(odd, monkeypatch):
    monkeypatch.setattr(owners, "FIRST_OWNERS", 5)
    monkeypatch.setattr(owners, "READ_AT_ONCE", 16)
    writer, names = CatalogueWriter.in_memory(200), [f"o{odd * (n % 3)}{n}" for n in range(60)]
    writer.append_many(rows_of(names[:20] * 2))
    with pytest.raises(LimitError):
        writer.append_many(rows_of(["refused"] * 200))
    for row in rows_of(names[:30]):
        writer.append(*row)
    writer.append_many(rows_of([None, *names]))
    restarted = CatalogueWriter.in_memory(200)
    restarted.take_over(pack_catalogue(writer.columns, writer.counts(), 1))
    for one in writer, restarted, writer.moved_to(CatalogueStore.private(400)):
        assert list(map(one.owner_number, [*names, "refused"])) == [*range(60), None]
        assert one.counts().owners == 60 and len(one._owners._first) == 5


def test_the_owners_of_large_tenants_are_not_decoded_one_by_one():
    tenants = ["shop", "shops", "default", "s"] * 300
    writer = CatalogueWriter.in_memory(len(tenants))
    writer.append_many(rows_of([qualified(tenant, str(n)) for n, tenant in enumerate(tenants)]))
    reader = CatalogueReader.of(writer)
    reader.owner_name = mock.Mock(wraps=reader.owner_name)
    found = RowTenants(reader)
    found.follow(len(tenants))
    assert found.of(np.arange(len(tenants))).tolist() == list(map(tenant_key, tenants))
    assert reader.owner_name.call_count == 3
