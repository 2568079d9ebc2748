#!/usr/bin/env bash
# Makes a release from the tag of this commit, into dist/: binaries, packages, container
# images, glibc's source and checksums. It runs on Debian or Ubuntu. "task build:targets:setup"
# installs the compiler that it needs for arm64.
set -euo pipefail
cd "$(dirname "$0")/../.."

tag=$(git describe --tags --exact-match 2>/dev/null) || { echo "this commit has no tag: git tag v0.4.0" >&2; exit 1; }
[ -z "$(git status --porcelain)" ] || { echo "there are changes that are not committed: a release is made from a tag" >&2; exit 1; }
version=${tag#v}
source_version=$(sed -n 's/^const sourceVersion = "\(.*\)"$/\1/p' cmd/edgeproxy/version.go)
[[ $version == "$source_version".* ]] ||
	{ echo "the source has the version $source_version, not $tag: tag v$source_version.0, or change cmd/edgeproxy/version.go" >&2; exit 1; }
rm -rf dist
mkdir dist
deploy/package/glibc-source.sh dist x86_64-linux-gnu-gcc aarch64-linux-gnu-gcc

# build OS ARCHITECTURE FLAG... builds edgeproxy for one platform.
build() {
	local os=$1 arch=$2
	shift 2
	echo "edgeproxy-$os-$arch"
	GOOS=$os GOARCH=$arch go build -trimpath -o "dist/edgeproxy-$os-$arch" "$@" ./cmd/edgeproxy
}
link="-s -w -X main.release=$version"
static=(-tags "osusergo,netgo,sqlite_omit_load_extension" -ldflags "$link -linkmode external -extldflags -static")
CGO_ENABLED=1 CC=x86_64-linux-gnu-gcc build linux amd64 "${static[@]}"
CGO_ENABLED=1 CC=aarch64-linux-gnu-gcc build linux arm64 "${static[@]}"
CGO_ENABLED=0 build darwin amd64 -ldflags "$link"
CGO_ENABLED=0 build darwin arm64 -ldflags "$link"

for arch in amd64 arm64; do
	deploy/package/package.sh "$version" $arch
	if docker version >/dev/null 2>&1; then
		image=edgeproxy-$version-image-$arch.tar.gz
		cp deploy/package/data.tar LICENSE NOTICE dist/package
		docker build --quiet --platform linux/$arch --tag "edgeproxy:$version" --file deploy/package/Dockerfile dist/package >/dev/null
		docker save "edgeproxy:$version" | gzip -n >"dist/$image"
		echo "$image"
	else
		echo "no container image: no Docker engine answers" >&2
	fi
done
rm -rf dist/package
cp LICENSE NOTICE dist # for the bare binaries
cp cmd/edgeproxy/internal/licenses/all.txt dist/LICENSES.txt
cd dist
# Packages of a pre-release have a ~ in their names. GitHub would rename them, and the checksums would miss them.
for file in *~*; do
	[ ! -e "$file" ] || mv "$file" "${file//\~/.}"
done
sha256sum -- * >SHA256SUMS
