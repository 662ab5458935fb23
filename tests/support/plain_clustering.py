"""Plain recomputation of the columns of `tuner.planner.clustering` and `tuner.planner.dynamic`."""

import itertools
import math
from collections import Counter

import numpy as np

from pubsub_cluster.tuner.planner.clustering import FREE, Clustering
from pubsub_cluster.tuner.planner.dynamic import DynamicClustering

DOMAIN = 3


def make_clustering(attributes: int, nu: list[float] | None = None) -> Clustering:
    """An empty clustering with `DOMAIN` equalities per attribute, atom ``DOMAIN * attribute + value``."""
    count = attributes * DOMAIN
    way = 2 * np.repeat(np.arange(attributes, dtype=np.int32), DOMAIN)
    return Clustering(way, np.array(nu or [1.0 / DOMAIN] * count), np.ones(attributes))


def insert(dynamic: DynamicClustering | Clustering, subscriptions: list[tuple[int, ...]]) -> list[int]:
    """Insert subscriptions given by their atoms; the size of each is its number of atoms."""
    start = np.cumsum([0, *map(len, subscriptions)])
    atom = np.array([atom for mine in subscriptions for atom in mine], np.int32)
    return dynamic.insert(start, atom, np.diff(start).astype(np.int32)).tolist()


def atoms_of(clustering: Clustering, number: int) -> frozenset[int]:
    """Return the atoms of a subscription."""
    return frozenset(atom for atom in clustering.atom[number].tolist() if atom >= 0)


def access_of(clustering: Clustering, cluster: int) -> frozenset[int]:
    """Return the access predicate of a cluster."""
    return frozenset(atom for atom in clustering.cluster_atom[cluster].tolist() if atom >= 0)


def nu_of(clustering: Clustering, atoms: frozenset[int]) -> float:
    """Return the probability of a set of atoms."""
    return math.prod(
        float(clustering.atom_nu[atom]) for atom in sorted(atoms, key=lambda a: clustering.atom_way[a])
    )


def check_clustering(clustering: Clustering, expected: dict[int, frozenset[int]]) -> None:
    """Compare all columns with a plain recomputation; `expected` are the subscriptions and their atoms."""
    assert clustering.numbers.tolist() == sorted(expected)
    clusters: Counter[int] = Counter()
    schemas: Counter[int] = Counter()
    places: dict[tuple[frozenset[int], int, int], int] = {}
    for number, atoms in expected.items():
        cluster = int(clustering.cluster[number])
        assert cluster != FREE
        schema, access = int(clustering.cluster_schema[cluster]), access_of(clustering, cluster)
        assert access <= atoms == atoms_of(clustering, number)
        assert tuple(sorted(int(clustering.atom_way[atom]) for atom in access)) == clustering.ways(schema)
        assert clustering.cluster_size[cluster] == clustering.size[number]
        assert clustering.is_slot(schema) or schema in clustering.tables
        assert places.setdefault((access, schema, int(clustering.size[number])), cluster) == cluster
        assert math.isclose(clustering.cluster_nu[cluster], nu_of(clustering, access), rel_tol=1e-9)
        clusters[cluster] += 1
        schemas[schema] += 1
    assert clustering.cluster_count.tolist() == [clusters[c] for c in range(len(clustering.cluster_count))]
    assert clustering.schema_count.tolist() == [schemas[s] for s in range(len(clustering.schema_count))]


def powers(dynamic: DynamicClustering) -> Counter[tuple[int, ...]]:
    """Return RP of every candidate by ways: subscriptions to be repaired with nu(p_c) >= nu(p_s^H)."""
    clustering, found = dynamic.clustering, Counter[tuple[int, ...]]()
    to_repair = dynamic.to_repair
    for number in clustering.numbers.tolist():
        cluster = int(clustering.cluster[number])
        if not to_repair[cluster]:
            continue
        now = nu_of(clustering, access_of(clustering, cluster))
        atoms = sorted(atoms_of(clustering, number), key=lambda atom: clustering.atom_way[atom])
        for size in range(1, len(atoms) + 1):
            for subset in itertools.combinations(atoms, size):
                if nu_of(clustering, frozenset(subset)) <= now * (1 + 1e-9):
                    found[tuple(int(clustering.atom_way[atom]) for atom in subset)] += 1
    return found
