#!/usr/bin/env bash
# Makes a .deb and an .rpm package, into dist/. It needs Go, but neither root nor a tag.
set -euo pipefail
cd "$(dirname "$0")/../.."
umask 022

work=dist/package
# Debian requires a mail address. The project has none, so this one cannot receive mail.
export MAINTAINER='The edgeproxy authors <maintainers@edgeproxy.invalid>'

usage() {
	cat <<-'END'
		Usage:
		  package.sh                build edgeproxy for this machine, and its .deb and .rpm packages
		  package.sh VERSION        the same, with a version of your choice, such as 1.2.3
		  package.sh VERSION ARCH   package the existing dist/edgeproxy-linux-ARCH; ARCH is amd64 or arm64
		  package.sh --version      print the version that the packages would get
	END
}

fail() {
	echo "package.sh: $*" >&2
	exit 1
}

fail_with_usage() {
	echo "package.sh: $*" >&2
	usage >&2
	exit 2
}

check_arguments() {
	[ $# -le 2 ] || fail_with_usage "too many arguments"
	[ $# -lt 1 ] || [[ $1 =~ ^v?[0-9]+(\.[0-9]+)*([-+~][0-9A-Za-z.+-]+)?$ ]] || fail_with_usage "\"$1\" is not a version"
	[ $# -lt 2 ] || [[ $2 =~ ^(amd64|arm64)$ ]] || fail_with_usage "there is no package for the architecture \"$2\""
}

check_machine() {
	command -v go >/dev/null || fail "cannot find go; install Go $(sed -n 's/^go //p' go.mod) or newer from https://go.dev/dl/"
	local platform
	platform=$(go env GOHOSTOS)/$(go env GOHOSTARCH)
	[[ $platform =~ ^linux/(amd64|arm64)$ ]] ||
		fail "packages are built on Linux amd64 or arm64, not on $platform; for the program alone, run: go install ./cmd/edgeproxy"
}

# clear_work empties the work directory, so that no file of an earlier build gets into a package.
clear_work() {
	{ rm -rf $work && mkdir -p $work/man $work/doc $work/out; } || fail "cannot write to $PWD/dist; if another user built there, remove that directory"
}

# has_history reports whether git can describe this source tree. An archive inside another repository has no history.
has_history() { [ -e .git ] && command -v git >/dev/null; }

# source_time prints the time of the last commit in Unix seconds. "git archive" gives that time to every file.
source_time() {
	if has_history; then git log -1 --format=%ct; else stat -c %Y go.mod; fi
}

# source_version prints the version of this source tree. A clean checkout of the tag v0.4.1 is 0.4.1.
# Anything else is BASE+dev.COMMIT_TIME. BASE is the version in the source, X.Y, or the last tag if
# that is higher. dpkg and rpm sort X.Y+dev.TIME before X.Y.0. Uncommitted changes add the time of the build.
source_version() {
	local tag='' dirty='' base
	if has_history; then
		tag=$(git describe --tags --abbrev=0 --match 'v[0-9]*.[0-9]*.[0-9]*' 2>/dev/null) || true
		[ -z "$(git status --porcelain)" ] || dirty=.dirty.$(date +%s)
	fi
	base=$(printf '%s\n' "${tag#v}" "$(sed -n 's/^const sourceVersion = "\(.*\)"$/\1/p' cmd/edgeproxy/version.go)" | sort -V | tail -n 1)
	if [ "v$base" = "$tag" ] && [ -z "$dirty" ] && [ "$(git rev-list --count "$tag..HEAD")" = 0 ]; then
		echo "$base"
	else
		echo "${base%%+*}+dev.$(date -u -d "@$SOURCE_DATE_EPOCH" +%Y%m%d%H%M%S)$dirty"
	fi
}

# package_version VERSION prints it as dpkg and rpm need it: 1.2.3-rc.1 becomes 1.2.3~rc.1, which sorts before 1.2.3.
package_version() {
	local version=${1/-/\~}
	echo "${version//-/.}"
}

# can_link_c reports whether cgo is enabled and the C compiler can link statically. Fedora's needs glibc-static for that.
can_link_c() {
	[ "$(go env CGO_ENABLED)" = 1 ] && $(go env CC) -static -x c -o $work/probe - <<<'int main(void) { return 0; }' 2>/dev/null
}

build_program() {
	local cgo=0 driver="pure-Go SQLite, because cgo is off or no C compiler links statically"
	local link="-s -w -X main.release=$VERSION" flags=(-trimpath -tags "osusergo,netgo,sqlite_omit_load_extension")
	if can_link_c; then
		cgo=1 driver="SQLite in C"
		link+=" -linkmode external -extldflags -static"
	fi
	has_history || flags+=(-buildvcs=false)
	echo "Building edgeproxy $VERSION for $ARCH with $driver. The first build takes a few minutes."
	CGO_ENABLED=$cgo go build "${flags[@]}" -ldflags "$link" -o "dist/edgeproxy-linux-$ARCH" ./cmd/edgeproxy
}

# write_contents writes the files that nfpm.yaml expects. The program for this machine writes the
# manual pages and completions, also for a package of another architecture.
write_contents() {
	local program file
	program=dist/edgeproxy-linux-$(go env GOHOSTARCH)
	for file in "dist/edgeproxy-linux-$ARCH" "$program"; do
		[ -f "$file" ] || fail "$file does not exist; build it first, or run package.sh without arguments"
	done
	cp "dist/edgeproxy-linux-$ARCH" $work/edgeproxy
	"$program" completion bash >$work/edgeproxy.bash
	"$program" completion fish >$work/edgeproxy.fish
	"$program" completion zsh >$work/_edgeproxy
	"$program" manual $work/man
	gzip -9nf $work/man/*.1
	sed -e '1,/daemon-reload/c# The unit of the package. To change it: systemctl edit edgeproxy' \
		-e 's|^Documentation=|&file:docs/README.md |' -e 's|docs/|/usr/share/doc/edgeproxy/&|' \
		-e 's|^EnvironmentFile=|Environment=EDGEPROXY_CONFIG=/etc/edgeproxy/edgeproxy.yaml\n&|' \
		-e 's|/usr/local/bin|/usr/bin|' deploy/edgeproxy.service >$work/edgeproxy.service
	changelog | gzip -9n >$work/changelog.gz
	write_manual
}

# write_manual copies the manual, and the examples that it links to. They keep their paths, so that the links work.
write_manual() {
	cp -r --parents --no-preserve=mode README.md CHANGELOG.md CONTRIBUTING.md SECURITY.md docs docker-compose.yaml bench/README.md geo/places.csv \
		deploy/{cloud-init.yaml,edgeproxy.env,fly,lab.yaml,prometheus} deploy/*.service \
		deploy/kubernetes/{kustomization.yaml,base,regions} sql/*.sql $work/doc
	find $work/doc -exec touch -d "@$SOURCE_DATE_EPOCH" {} +
}

# changelog prints a Debian changelog with one entry.
changelog() {
	cat <<-END
		edgeproxy ($PACKAGE_VERSION) unstable; urgency=medium

		  * For the changes, see CHANGELOG.md in this directory.

		 -- $MAINTAINER  $(date -u -R -d "@$SOURCE_DATE_EPOCH")
	END
}

# make_package KIND writes one package into dist/, and prints its path.
make_package() {
	$work/nfpm package --config deploy/package/nfpm.yaml --packager "$1" --target $work/out/ >/dev/null || return
	local made=("$work"/out/*."$1")
	mv -f "${made[0]}" dist/ || return
	echo "dist/${made[0]##*/}"
}

# print_install_command DEB RPM prints the command for this machine, or both if it has neither package manager.
print_install_command() {
	local sudo='sudo ' dir=''
	[ "$EUID" != 0 ] || sudo=
	[ "$OLDPWD" = "$PWD" ] || dir=$(printf %q "$PWD")/
	echo "To install it:"
	if [ -e /etc/debian_version ] || ! command -v rpm >/dev/null; then
		echo "  ${sudo}dpkg -i $dir$1"
	fi
	if [ ! -e /etc/debian_version ]; then
		echo "  ${sudo}rpm -U --nosignature $dir$2" # from Fedora 45 on, rpm otherwise refuses an unsigned package
	fi
}

case "${1:-}" in
-h | --help | help) usage && exit ;;
--version) SOURCE_DATE_EPOCH=$(source_time) && package_version "$(source_version)" && exit ;;
esac
check_arguments "$@"
check_machine
export GOOS=linux GOARCH VERSION PACKAGE_VERSION ARCH SOURCE_DATE_EPOCH
GOARCH=$(go env GOHOSTARCH)
SOURCE_DATE_EPOCH=$(source_time)
VERSION=${1:-$(source_version)}
VERSION=${VERSION#v}
PACKAGE_VERSION=$(package_version "$VERSION")
ARCH=${2:-$GOARCH}

clear_work
[ $# = 2 ] || build_program
write_contents
echo "Packaging edgeproxy $VERSION for $ARCH."
GOFLAGS='' go -C deploy/package build -buildvcs=false -o "$PWD/$work/nfpm" github.com/goreleaser/nfpm/v2/cmd/nfpm
deb=$(make_package deb)
rpm=$(make_package rpm)
printf 'Wrote %s\n' "$deb" "$rpm"
[ $# = 2 ] || print_install_command "$deb" "$rpm"
