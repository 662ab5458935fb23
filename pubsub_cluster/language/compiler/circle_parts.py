"""Compiles circles: hardly two are equal, but the sides of their boxes lie on a grid and repeat."""

from typing import Final, cast

from pubsub_cluster.base.limits import INT64_MAX, Limits
from pubsub_cluster.language.compiler.canonical import NUMBER, canonical_literal, with_members
from pubsub_cluster.language.compiler.clause_plan import CHECK, DERIVED
from pubsub_cluster.language.compiler.normalise import normalise
from pubsub_cluster.language.compiler.parts import Declined, Part
from pubsub_cluster.language.compiler.vocabulary import Vocabulary
from pubsub_cluster.language.expression import Atom, Operator, Path, Within
from pubsub_cluster.language.geometry import around_circle, on_grid
from pubsub_cluster.language.schema import Schema
from pubsub_cluster.language.syntax.wellformed import check_computed

_FORMULA: Final = 2 * DERIVED + CHECK
_SIDES_AND_PSEUDO_PREDICATES: Final = ((0, 2, 5, 7),)


class CircleParts:
    """Compiles the circles around a point of two attributes; raises `Declined` or `CallerError`."""

    def __init__(
        self, point: tuple[Path, ...], schema: Schema, limits: Limits, vocabulary: Vocabulary
    ) -> None:
        model = Within(point, 10, 50, 1e6)
        check_computed(model, limits)
        form = normalise(model, schema, limits)
        if form.clauses != _SIDES_AND_PSEUDO_PREDICATES:
            raise Declined
        latitudes, longitudes, shape, self._pseudo_predicate = form.predicates
        self._latitudes = _Sides(cast(str, latitudes.attribute), schema, vocabulary)
        self._longitudes = _Sides(cast(str, longitudes.attribute), schema, vocabulary)
        self._shape = [vocabulary.add(shape)]

    def part(self, latitude: float, longitude: float, meters: float) -> Part:
        """Compile a circle."""
        if not (-90 <= latitude <= 90 and -180 <= longitude <= 180 and 0 <= meters <= INT64_MAX):
            raise Declined
        (south, north), longitudes = around_circle(latitude, longitude, meters)
        if len(longitudes) > 1:  # across the date line
            raise Declined
        west, east = longitudes[0]
        sides = self._latitudes[on_grid(south, north)], self._longitudes[on_grid(west, east)]
        pseudo_predicate = with_members(
            self._pseudo_predicate, ((NUMBER, latitude), (NUMBER, longitude), (NUMBER, meters))
        )
        return Part(_FORMULA, sides, (self._shape, pseudo_predicate))


class _Sides(dict[tuple[float, float], int]):
    """The numbers of one attribute's ranges, by their ends."""

    def __init__(self, name: str, schema: Schema, vocabulary: Vocabulary) -> None:
        self._name, self._schema, self._vocabulary = name, schema, vocabulary

    def __missing__(self, ends: tuple[float, float]) -> int:
        literal = canonical_literal(Atom(self._name, Operator.BETWEEN, None, *ends), self._schema)
        if literal is None:
            raise Declined
        if self._schema.get(self._name) is not None:  # many ends may be rounded to one predicate
            self._vocabulary.room -= 1
        number = self[ends] = self._vocabulary.add(literal.predicate)
        return number
