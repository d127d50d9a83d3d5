# shellcheck shell=bash
# Functions for the scripts that build test systems from Debian's packages.

# need PROGRAM PACKAGE: exits with a remedy unless the program is installed.
need() { command -v "$1" >/dev/null || { echo "$1 not found: apt-get install $2" >&2; exit 2; }; }

need_root() { [ "$(id -u)" = 0 ] || { echo "$0 needs root: run it with sudo" >&2; exit 2; }; }

# mirror: prints the URL of the host's Debian mirror, or of the default one.
mirror() {
	local url=
	if grep -qx ID=debian /etc/os-release; then # only one of the two files needs to exist
		url=$(sed -n 's/^URIs: *\(http[^ ]*\).*/\1/p; s/^deb \(\[[^]]*\] \)\?\(http[^ ]*\) .*/\2/p' \
			/etc/apt/sources.list.d/debian.sources /etc/apt/sources.list 2>/dev/null | head -n 1) || :
	fi
	echo "${url:-http://deb.debian.org/debian}"
}

# cached NAME RECIPE ARGUMENT…: prints the directory that the function RECIPE fills, and runs it
# there first if needed. The key is the function's code and arguments, so a cached system gets
# Debian's updates only when its directory is deleted. A failed recipe publishes nothing.
cached() (
	set -e
	umask 022
	cache=${CLUSTER_CI_CACHE:-/var/cache/cluster-ci}/debian
	entry=$cache/$1-$({ declare -f "$2"; echo "${@:3}"; } | sha256sum | cut -c1-12)
	if [ ! -d "$entry" ]; then
		mkdir -p "$cache" && [ -w "$cache" ] ||
			{ echo "cannot write to $cache: run as root, or set CLUSTER_CI_CACHE" >&2; exit 2; }
		exec 9>"$entry.lock"
		flock 9
	fi
	if [ ! -d "$entry" ]; then # another process can have built it meanwhile
		echo "building $entry" >&2
		trap '[ -d "$entry" ] || tail -n 20 "$entry.log" >&2' EXIT
		rm -rf --one-file-system "$entry.partial"
		mkdir "$entry.partial"
		(cd "$entry.partial"; "${@:2}") >"$entry.log" 2>&1
		sync -f "$entry.partial"
		mv -T "$entry.partial" "$entry"
	fi
	echo "$entry"
)

# private_apt SUITE ARCHITECTURE: makes apt use that suite for the rest of a recipe. Its state is in
# ./apt, so the host's package lists and dpkg architectures do not change.
private_apt() {
	local keyring=/usr/share/keyrings/debian-archive-keyring.gpg
	[ -e $keyring ] || { echo "$keyring not found: apt-get install debian-archive-keyring" >&2; exit 2; }
	mkdir -p apt/{lists/partial,archives/partial,etc/{apt.conf,preferences,sources.list}.d}
	touch apt/status
	echo "deb [signed-by=$keyring] $(mirror) $1 main" >apt/etc/sources.list
	apt-config dump Acquire::http Acquire::https >apt/config # the host's proxy settings
	cat >>apt/config <<-END
		Dir { Etc "$PWD/apt/etc"; Cache "$PWD/apt"; State "$PWD/apt"; State::status "$PWD/apt/status"; };
		APT { Architecture "$2"; Architectures "$2"; Sandbox::User "$(id -un)"; };
		Acquire::Languages "none";
	END
	export APT_CONFIG=$PWD/apt/config
	apt-get update -qq --error-on=any
}
