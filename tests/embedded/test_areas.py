"""`inside` agrees with Shapely, in the naive matcher and in the kernel, and takes what people draw."""

import gzip
import json
import math
import random
from decimal import Decimal

import numpy as np
import pytest
import shapely

from pubsub_cluster import Cluster, Engine, ExpressionError, LimitError, attr, point
from pubsub_cluster.base.limits import DEFAULT_LIMITS
from pubsub_cluster.language.areas import is_inside
from pubsub_cluster.language.compiler.from_template import TemplateCompiler
from pubsub_cluster.language.compiler.normalise import normalise
from pubsub_cluster.language.lint.linter import lint
from pubsub_cluster.language.schema import EMPTY_SCHEMA
from pubsub_cluster.language.syntax.geojson import read_area
from pubsub_cluster.language.syntax.python_form import to_expression, to_json
from pubsub_cluster.language.syntax.text_form import format_text
from tests.support.queue_items import drain
from tests.support.shared_data import SHARED, needs_data

inside = point("lat", "lon").inside
CORNERS = [[0, 0], [4, 0], [0, 4]]


def polygon(*rings):
    return {"type": "Polygon", "coordinates": list(rings)}


def round_area(count):
    return polygon([[math.cos(angle), math.sin(angle)] for angle in np.arange(count) * math.tau / count])


def matched(engine, spots):
    matches = engine.publish([{"lon": x, "lat": y} for x, y in spots], ids=True)
    return [sorted(map(int, matches.ids_of(at))) for at in range(len(spots))]


def covering(shapes, spots):
    return [shapely.intersects_xy(shapes, *spot).nonzero()[0].tolist() for spot in spots]


@pytest.mark.parametrize("step", [1, 0.1])  # tenths lie just beside the edges that they seem to be on
def test_shapes_with_holes_and_islands_agree_with_shapely(step, tmp_path):
    draw, shapes, engine = random.Random(1), [], Engine()
    spots = [(x * step, y * step) for x in range(-4, 5) for y in range(-4, 5)]
    while len(shapes) < 40:
        one, other = (shapely.MultiPoint(draw.sample(spots, count)).convex_hull for count in (7, 3))
        if (shape := one - other).area and shape.geom_type.endswith("Polygon"):
            shapes.append(shape.reverse() if draw.random() < 0.5 else shape)
    expected, areas = covering(shapes, spots), list(map(read_area, shapes))
    assert [[n for n, area in enumerate(areas) if is_inside(y, x, area)] for x, y in spots] == expected
    engine.subscribe_many({"id": n, "expr": inside(one)} for n, one in enumerate(shapes))
    assert matched(engine, spots) == expected
    engine.rebuild()
    assert matched(engine, spots) == expected
    engine.save(tmp_path / "saved")
    assert matched(Engine.load(tmp_path / "saved"), spots) == expected


@pytest.mark.long
@needs_data(SHARED / "data/places")
@pytest.mark.parametrize("name", ["countries", "districts", pytest.param("drawn", marks=pytest.mark.slow)])
def test_real_areas_agree_with_shapely(name):
    features = json.loads(gzip.decompress((SHARED / f"data/places/{name}.geojson.gz").read_bytes()))[
        "features"
    ]
    features = [one for one in features if shapely.geometry.shape(one).is_valid]
    shapes, draw, engine = np.array(list(map(shapely.geometry.shape, features))), random.Random(1), Engine()
    made = engine.subscribe_many({"id": n, "expr": inside(one)} for n, one in enumerate(features))
    assert [one.warnings for one in made if one.warnings] == []
    shapely.prepare(shapes)
    tree = shapely.STRtree(shapes)
    for first in range(0, len(shapes), 200):
        spots = []
        for shape in shapes[first : first + 200]:
            (west, south, east, north), corners = shape.bounds, shapely.get_coordinates(shape)
            spots += [[draw.uniform(west, east), draw.uniform(south, north)], corners[0].tolist()]
            spots.append(corners[:2].mean(axis=0).tolist())
        near = [np.sort(tree.query(shapely.Point(spot))) for spot in spots]
        expected = [
            at[shapely.intersects_xy(shapes[at], *spot)].tolist()
            for at, spot in zip(near, spots, strict=True)
        ]
        assert matched(engine, spots) == expected


def test_every_spelling_is_the_same_area():
    plain = polygon(CORNERS)
    feature = {"type": "Feature", "properties": {"name": "O'Hare"}, "geometry": plain}
    for given in (
        polygon([*CORNERS, CORNERS[0]]),
        polygon([(Decimal(x), np.float32(y), 120.5) for x, y in CORNERS]),
        polygon(np.array(CORNERS)),
        {"type": "MultiPolygon", "coordinates": [[CORNERS]]},
        {"type": "FeatureCollection", "features": [feature]},
        json.dumps(feature, indent=2),
        shapely.Polygon(CORNERS),
    ):
        assert read_area(given) == read_area(plain)
    for rule in inside(plain), attr("stops")[0].inside(round_area(7)):
        assert to_expression(format_text(rule.expression)) == to_expression(to_json(rule)) == rule.expression


def test_a_template_gives_the_form_of_the_general_compiler():
    compiler = TemplateCompiler(EMPTY_SCHEMA, DEFAULT_LIMITS)
    for count in range(3, 9):
        rule = inside(round_area(count)) & ~inside(polygon(CORNERS)) & (attr("price") < count)
        rule |= attr("at").within(meters=count, lat=1, lon=2) & attr("at").inside(round_area(count + 1))
        form = compiler.normal_form(to_json(rule))
        assert count < 5 or form == normalise(rule.expression, EMPTY_SCHEMA, DEFAULT_LIMITS)


@pytest.mark.parametrize(
    ("area", "message"),
    [
        (polygon([[0, 0], [1, 1], [1, 1], [0, 0]]), "too few distinct points"),
        (polygon([], CORNERS), "too few distinct points"),
        (polygon([*CORNERS, [37, -122]]), "not a latitude.*longitude first"),
        (polygon([*CORNERS, [1_081, 0]]), "not a longitude"),
        *[(polygon([*CORNERS, [one, 0]]), "not a longitude") for one in (math.nan, "1", True, None, [1, 2])],
        (polygon([*CORNERS, [1]]), "a longitude and a latitude"),
        (polygon(*CORNERS), "position of the area is not a list"),
        (polygon(), "empty"),
        ({"type": "LineString", "coordinates": CORNERS}, "not an area.*LineString"),
        ({"type": "Feature", "geometry": None}, "not an area"),
        ({"type": []}, "not an area"),
        ("POLYGON((0 0, 1 0, 0 1))", "not GeoJSON"),
    ],
)
def test_a_faulty_area_is_refused_with_its_cause(area, message):
    with pytest.raises(ExpressionError, match=message):
        inside(area)
    with pytest.raises(ExpressionError, match=message):
        Engine().subscribe({"op": "inside", "attr": "at", "area": area})


def test_positions_count_towards_the_limit_on_nodes():
    engine = Engine()
    assert not engine.subscribe(inside(round_area(20_000)), id="0").warnings
    assert matched(engine, [(0.7, 0.7), (0.71, 0.71)]) == [[0], []]
    with pytest.raises(LimitError, match="positions in one area"):
        engine.subscribe(inside(round_area(20_002)))


@pytest.mark.parametrize(
    ("area", "warning"),
    [
        (polygon([[0, 0], [2, 2], [2, 0], [0, 2]]), "crosses itself"),
        (polygon(CORNERS, [[1, 1], [5, 1], [1, 2]]), "crosses itself"),
        (polygon([[0, 0], [1, 1], [2, 2], [2, 0], [1, 1], [0, 2]]), "crosses itself"),
        (polygon(CORNERS * 2), "crosses itself"),
        (polygon(sorted(CORNERS * 2)), None),
        (polygon([[170, 0], [-170, 0], [175, 9]]), "180th meridian"),
        (polygon([[-180, -90], [180, -90], [180, 0], [-180, 0]]), None),
        ({"type": "MultiPolygon", "coordinates": [[CORNERS], [[[1, 1], [5, 1], [1, 2]]]]}, None),
    ],
)
def test_a_doubtful_outline_gets_a_warning(area, warning):
    for written in to_json(inside(area)), format_text(attr("stops").any(inside(area)).expression):
        found = [(one.code, warning in one.message) for one in lint(written)]
        assert found == [("area_outline", True)] * bool(warning)


@pytest.mark.parametrize("rule", [attr("at").inside(polygon(CORNERS)), "at WITHIN 900 km OF (0, 0)"])
def test_an_event_that_is_an_area_gets_a_warning(rule):
    engine, event = Engine(), {"at": polygon(CORNERS)}
    assert [one.code for one in engine.preview(rule, [event]).warnings] == ["not_a_point"]
    assert not engine.preview(rule, [{"at": {"type": "Point", "coordinates": [1, 1]}}]).warnings
    engine.subscribe(rule, id="r")
    assert "holds a Polygon" in str(engine.explain("r", event))


@pytest.mark.parametrize(
    ("part", "named"),
    [
        ({"type": "Point", "coordinates": [9, 9]}, "a marker"),
        ({"type": "MultiLineString", "coordinates": [[[9, 9], [8, 8]]]}, "a line"),
        ({"type": "Feature", "geometry": None}, "without a geometry"),
        (polygon(CORNERS, [[1, 1], [2, 1], [1, 1]]), "a ring"),
        (polygon([[9, 9]], [[9, 9], [9, 8], [8, 9]]), "a ring"),
    ],
)
def test_a_part_that_encloses_nothing_is_skipped_with_a_warning(part, named):
    area = {"type": "GeometryCollection", "geometries": [part, polygon(CORNERS)]}
    rule, engine = inside(area), Engine()
    for n, written in enumerate([rule, format_text(rule.expression), {**to_json(rule), "area": area}]):
        warnings = engine.subscribe(written, id=str(n)).warnings
        assert [(one.code, named in one.message) for one in warnings] == [("area_outline", True)]
    assert matched(engine, [(1, 1), (9, 9), (3, 3)]) == [[0, 1, 2], [], []]


@pytest.mark.parametrize("west", [-700, -350, -185, 172, 175, 179, 185, 535])
@pytest.mark.parametrize("width", [10, 150, 490])
def test_longitudes_beyond_180_are_those_of_a_web_map(west, width):
    notch, hole = shapely.box(west, 1, west + 7, 3), shapely.box(west + 2, 4, west + 6, 6)
    shape = shapely.box(west, 0, west + width, 7) - notch - hole
    spots = [(x, y) for x in range(-183, 184) for y in (0, 2, 5)]
    turns = np.arange(-3, 4) * 360
    expected = [abs(x) <= 180 and shapely.intersects_xy(shape, x + turns, y).any() for x, y in spots]
    rule, engine = inside(shape), Engine()
    assert not engine.subscribe(rule, id="0").warnings
    assert to_expression(to_json(rule)) == rule.expression
    assert [is_inside(y, x, rule.expression.area) for x, y in spots] == expected
    assert list(map(bool, matched(engine, spots))) == expected


@pytest.mark.parametrize("sign", [1, -1])
def test_a_rounding_error_at_180_is_dropped(sign):
    rounded, exact = (polygon([*CORNERS, [sign * x, 0]]) for x in (180.00000000000017, 180))
    assert read_area(rounded) == read_area(exact)


@pytest.mark.parametrize(
    "rule",
    [
        inside(polygon([[52, 13], [54, 13], [52, 15]])),
        "POINT(lon, lat) WITHIN 5 km OF (52.5, 13.4)",
        "ANY stops (at WITHIN 5 km OF (13.4, 52.5))",
    ],
)
def test_a_preview_notices_exchanged_coordinates(rule):
    def codes(*spots):
        events = [{"lon": x, "lat": y, "stops": [{"at": [x, y]}]} for x, y in spots]
        return [one.code for one in Engine().preview(rule, events).warnings]

    assert codes((13.4, 52.5), (0, 0)) == ["exchanged_coordinates"]
    assert codes((13.4, 52.5), (52.5, 13.4)) == codes((0, 0)) == []


@pytest.mark.cluster
def test_a_cluster_keeps_a_large_fence_across_a_restart(tmp_data_dir):
    with Cluster(tmp_data_dir) as cluster, cluster.client(tenant="fleet") as client:
        client.queue_put("q", key="van", notify_cleared=True)
        yard = polygon([[-2, -2], [2, -2], [2, 2], [-2, 2]])
        client.subscribe(inside(round_area(10_000)), owner="ann", clear_when=~inside(yard))
        client.publish([{"van": 1, "lat": at, "lon": at} for at in (0.9, 0.5, 1.5, 0.4)])
        with cluster.client() as operator:
            operator.tune_now()
        cluster.stop()
        cluster.start()
        client.publish([{"van": 1, "lat": at, "lon": at} for at in (3, 0.9, 0)])
        told = [(one.state, one.event["lat"]) for one in drain(client, "q")]
        assert told == [("matched", 0.5), ("cleared", 3), ("matched", 0)]
