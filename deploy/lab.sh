#!/bin/sh
# Changes the running lab of docker-compose.yaml.
set -eu
cd "$(dirname "$0")/.."

usage() {
	cat >&2 <<-END
		usage: $0 scale REGION N   run N containers of the app web in sa, us or eu
		       $0 add-pop [N]      run N further POPs, which join by the address of pop-sa
		       $0 cut REGION       take the region's POP off the backbone
		       $0 heal REGION      put it back
	END
	exit 2
}

compose() {
	if docker compose version >/dev/null 2>&1; then docker compose "$@"; else docker-compose "$@"; fi
}

scale() { compose up -d --no-build --no-deps --scale "$1=$2" "$1"; }

# find_pop REGION sets pop to its container, address to its address, and backbone to the network.
find_pop() {
	pop=$(compose ps -q "pop-$1")
	[ -n "$pop" ] || { echo "the lab does not run: start it with \"task docker-up\"" >&2; exit 1; }
	backbone=$(docker inspect -f '{{index .Config.Labels "com.docker.compose.project"}}_backbone' "$pop")
	address=$(docker inspect -f '{{range .Config.Env}}{{println .}}{{end}}' "$pop" | sed -n 's/^EDGEPROXY_ADVERTISE_ADDR=//p')
}

case "$#:${1-}" in
3:scale) scale "web-$2" "$3" ;;
[12]:add-pop) scale extra "${2-1}" ;;
2:cut) find_pop "$2" && docker network disconnect "$backbone" "$pop" ;;
2:heal) find_pop "$2" && docker network connect --ip "$address" --alias "pop-$2" "$backbone" "$pop" ;;
*) usage ;;
esac
