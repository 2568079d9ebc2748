#!/usr/bin/env bash
# Replaces the embedded country file by today's user-country.mmdb of sapics/ip-location-db, and updates NOTICE and the licences.
# It changes nothing if the download fails a check. .github/workflows/countries.yaml runs it.
#
#   geo/update_country_file.sh [URL]   URL replaces the publisher's address, as for a mirror
#
# NOT TRIED with the publisher's server, only with a local one.
set -euo pipefail
cd "$(dirname "$0")/.."

downloads=${1:-https://github.com/sapics/ip-location-db/releases/download}
embedded=geo/mmdb/country.mmdb
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
new=$work/user-country.mmdb

fail() { echo "$1" >&2 && exit 1; }

# download PATH FILE
download() {
	curl --fail --silent --show-error --location --max-time 300 --max-filesize 50M --output "$2" "$downloads/$1" ||
		fail "cannot download $downloads/$1"
}

download latest/user-country.mmdb "$new"
download checksum/user-country.mmdb.sha256 "$work/published"
sum=$(sha256sum <"$new" | cut -d' ' -f1)
[ "$sum" = "$(head -c 64 "$work/published")" ] ||
	fail "the download does not have the published SHA-256; the publisher may be replacing both files, so try again later"
if grep -q "$sum" NOTICE && cmp -s "$new" $embedded; then
	echo "$embedded is up to date."
	exit 0
fi
go run ./cmd/edgeproxy check --geoip "$new" || fail "edgeproxy check has refused the download"
go run ./geo/mmdb/compare $embedded "$new"

cat >"$work/entry" <<END
    IP address to country database: user-country.mmdb of
    https://github.com/sapics/ip-location-db, downloaded $(date -u +%F), SHA-256
    $sum.
    Public domain, by the Open Data Commons Public Domain Dedication and
    License 1.0, https://opendatacommons.org/licenses/pddl/1.0/.
END
# An entry is the file's name and the indented lines below it.
sed -e "\|^$embedded\$|r $work/entry" -e "\|^$embedded\$|,/^\$/{/^ /d;}" NOTICE >"$work/NOTICE"
grep -q "$sum" "$work/NOTICE" || fail "NOTICE has no entry for $embedded; add a line with only that name"
cp "$work/NOTICE" NOTICE
cp "$new" $embedded
go generate ./cmd/edgeproxy/internal/licenses
echo "$embedded is replaced. Run the tests, and commit the changes."
