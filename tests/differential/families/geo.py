"""The grammar of geo commands."""

from __future__ import annotations

from tests.differential.grammar import (
    INTEGERS,
    ODD_NUMBERS,
    Part,
    any_case,
    concat,
    floats,
    integers,
    one_of,
    pick,
    several,
)

KEYS = pick("a", "b", "", "text")
MEMBERS = pick("m1", "m2", "m3", "m4", "", b"\xff\r\n")
LONGITUDES = one_of(
    floats(-180, 180), floats(13, 16), pick(180, -180, 0, 13.361389, 180.1, -180.00000001, *ODD_NUMBERS)
)
LATITUDES = one_of(
    floats(-85.05112878, 85.05112878),
    floats(37, 39),
    pick(85.05112878, -85.05112878, 85.05112879, 0, 38.115556, 86, *ODD_NUMBERS),
)
PLACE = concat(LONGITUDES, LATITUDES)
UNITS = any_case("M", "KM", "FT", "MI")
LENGTHS = one_of(
    pick("0", "1", "50", "200", "1000", "6000", "30000", "1e7", *ODD_NUMBERS),
    floats(0, 20000),
)
ANY_UNIT = one_of(UNITS, UNITS, UNITS, pick("furlong"))
FROM = one_of(concat(any_case("FROMMEMBER"), MEMBERS), concat(any_case("FROMLONLAT"), PLACE))
BY = one_of(
    concat(any_case("BYRADIUS"), LENGTHS, ANY_UNIT), concat(any_case("BYBOX"), LENGTHS, LENGTHS, ANY_UNIT)
)
PARTS = one_of(
    any_case("WITHDIST", "WITHHASH", "WITHCOORD", "ASC", "DESC"),
    concat("COUNT", one_of(integers(0, 4), integers(1, 4), INTEGERS)),
)
STORE = concat(any_case("STORE"), KEYS)

ADD = concat("GEOADD", KEYS, several(concat(PLACE, MEMBERS), 4, 1))
COMMANDS: list[Part] = [
    ADD,
    ADD,
    ADD,
    concat("GEOADD", KEYS, several(any_case("NX", "XX", "CH"), 2), several(concat(PLACE, MEMBERS), 2)),
    concat("ZADD", KEYS, integers(0, 1 << 52), MEMBERS),
    concat(any_case("GEOPOS", "GEOHASH"), KEYS, several(MEMBERS, 3)),
    concat("GEODIST", KEYS, MEMBERS, MEMBERS, several(ANY_UNIT, 1)),
    concat("GEOSEARCH", KEYS, FROM, BY, several(PARTS, 4)),
    concat("GEOSEARCH", KEYS, FROM, BY, several(PARTS, 4)),
    concat("GEOSEARCH", KEYS, FROM, BY, "COUNT", "1", "ANY"),
    concat("geosearch", KEYS, several(one_of(FROM, BY, PARTS, pick("ANY", "STOREDIST")), 4, 3)),
    concat("GEOSEARCHSTORE", KEYS, KEYS, FROM, BY, several(PARTS, 2)),
    concat("GEORADIUS", KEYS, PLACE, LENGTHS, ANY_UNIT, several(PARTS, 3), several(STORE, 1)),
    concat("GEORADIUSBYMEMBER", KEYS, MEMBERS, LENGTHS, ANY_UNIT, several(PARTS, 3), several(STORE, 1)),
    concat("GEORADIUS_RO", KEYS, PLACE, LENGTHS, UNITS, several(one_of(PARTS, STORE), 2)),
    concat("GEORADIUSBYMEMBER_RO", KEYS, MEMBERS, LENGTHS, UNITS, several(PARTS, 2)),
    concat("SET", "text", "x"),
    concat("DEL", KEYS),
]
