#!/usr/bin/env python3
"""Rewrites the positions in countries.csv and places.csv from the cities of GeoNames.

    apt-get install libtimezonemap-data
    geo/update_positions.py /usr/share/libtimezonemap/ui/cities15000.txt

A country's point is the geometric median of its cities, weighted by population, but at most 450 km from
its largest city. The POP that is nearest to the point is then at most 900 km farther from that city than
the best POP. A country without a city in the file keeps its point. So does the US: a point in the east
would take all its clients from a POP in the west.

To add a place, add a row with its GeoNames id to places.csv and run this.
"""
import collections, csv, math, os, sys

RADIUS, MAX_KM = 6371.0088, 450


def unit(v):
    return [x / math.hypot(*v) for x in v]


def vector(lat, lon):
    lat, lon = math.radians(lat), math.radians(lon)
    return [math.cos(lat) * math.cos(lon), math.cos(lat) * math.sin(lon), math.sin(lat)]


def degrees(v):
    return ["%.2f" % math.degrees(x) for x in (math.asin(v[2]), math.atan2(v[1], v[0]))]


def centre(cities):
    largest = max(cities)[1]
    at = unit([sum(people * v[i] for people, v in cities) for i in range(3)])
    for _ in range(200):  # Weiszfeld's algorithm
        weights = [people / max(math.dist(at, v), 1e-6) for people, v in cities]
        at = unit([sum(w * v[i] for w, (_, v) in zip(weights, cities)) for i in range(3)])
    while RADIUS * math.dist(at, largest) > MAX_KM:
        at = unit([0.99 * a + 0.01 * b for a, b in zip(at, largest)])
    return at


def rewrite(name, position):
    path = os.path.join(os.path.dirname(os.path.abspath(__file__)), name)
    with open(path, encoding="utf-8") as f:
        heading, *rows = csv.reader(f)
    with open(path, "w", encoding="utf-8") as f:
        csv.writer(f, lineterminator="\n").writerows([heading] + [row[:-2] + position(row) for row in rows])


by_country, by_id = collections.defaultdict(list), {}
for line in open(sys.argv[1], encoding="utf-8"):
    field = line.split("\t")
    by_id[field[0]] = vector(float(field[4]), float(field[5]))
    if int(field[14]) > 0 and field[7] != "PPLX" and field[8] != "US":  # PPLX is a part of a city
        by_country[field[8]].append((int(field[14]), by_id[field[0]]))
rewrite("countries.csv", lambda row: degrees(centre(by_country[row[0]])) if row[0] in by_country else row[-2:])
rewrite("places.csv", lambda row: degrees(by_id[row[3]]))
