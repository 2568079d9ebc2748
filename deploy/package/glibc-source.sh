#!/usr/bin/env bash
# Downloads the source of the glibc that each C compiler links statically, on Debian or Ubuntu. Section 6d of the LGPL asks
# for it beside the programs. It needs no root, and leaves the machine's package lists as they are.
#
#   deploy/package/glibc-source.sh DIRECTORY COMPILER...
set -euo pipefail
cd "$1"
shift

# glibc_of COMPILER prints the version of the source package. A cross compiler's library is repackaged from another, often older one.
glibc_of() {
	local package built_using
	package=$(dpkg-query --search "$(realpath "$("$1" -print-file-name=libc.a)")") || return
	package=${package%%: *}
	built_using=$(dpkg-query --show --showformat '${Built-Using}' "$package")
	if [[ $built_using =~ glibc\ \(=\ ([^\)]+)\) ]]; then
		echo "${BASH_REMATCH[1]}"
	else
		dpkg-query --show --showformat '${source:Version}' "$package"
	fi
}

# apt gets a private copy of the machine's sources, with source packages in the place of binary ones.
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
mkdir -p "$work"/{sources,lists/partial,cache}
for list in /etc/apt/sources.list /etc/apt/sources.list.d/*.{list,sources}; do
	[ ! -e "$list" ] || sed -E '/^deb-src/d; s/^deb\b/deb-src/; s/^Types:.*/Types: deb-src/' "$list" >"$work/sources/${list##*/}"
done
apt=(apt-get -qq -o Dir::Etc::SourceList=/dev/null -o Dir::Etc::SourceParts="$work/sources" -o Dir::State::Lists="$work/lists"
	-o Dir::Cache="$work/cache" -o APT::Sandbox::User="$(id -un)")
"${apt[@]}" update || true # a vendor's repository may have no sources; the download fails if glibc's are missing

for compiler; do
	version=$(glibc_of "$compiler") || { echo "cannot find the package with the glibc of $compiler: see \"task build:targets:setup\"" >&2; exit 1; }
	"${apt[@]}" source --download-only "glibc=$version" ||
		{ echo "cannot download the source of glibc $version, which $compiler links: upgrade that library, as archives drop old versions" >&2; exit 1; }
	echo "glibc_$version.dsc"
done
