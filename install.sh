#!/bin/sh
# Installs the cluster binary of one release on Linux or macOS, after verifying its signature.
#
#   CLUSTER_INSTALL_DIR   where to install it (default: /usr/local/bin, with sudo if needed)
#   CLUSTER_RELEASE_URL   a mirror, with the files of each release in a directory vVERSION
#
# The shell reads everything between the braces before it runs any of it, so an incomplete download
# of this script does nothing.
{
set -eu
umask 022

# `make release` fills these in.
version=
public_key=

project=github.com/cluster/cluster
url=${CLUSTER_RELEASE_URL:-https://$project/releases/download}
url=${url%/}/v$version
source=$(printf %s "$url" | sed 's#://[^/]*@#://#') # for messages: without a password
dir=${CLUSTER_INSTALL_DIR:-/usr/local/bin}
case $dir in
/*) ;;
\~/*) dir=$HOME/${dir#??} ;;
*) dir=$PWD/$dir ;;
esac
target=${dir%/}/cluster
work='' staged='' sudo=''

fail() {
	printf 'install.sh: %s\n' "$*" >&2
	exit 1
}

has() { command -v "$1" >/dev/null 2>&1; }

clean_up() {
	[ -z "$work" ] || rm -rf "$work"
	[ -z "$staged" ] || $sudo rm -f "$staged"
}

# platform prints the end of the binary's file name, such as linux_arm64.
platform() {
	case $(uname -s) in
	Linux) system=linux ;;
	Darwin) system=darwin ;;
	*) fail "this script supports Linux and macOS: for Windows, download cluster_${version}_windows_amd64.exe" ;;
	esac
	case $(uname -m) in
	x86_64 | amd64) echo "${system}_amd64" ;;
	aarch64 | arm64) echo "${system}_arm64" ;;
	armv7* | armv8l) echo "${system}_armv7" ;;
	*) fail "there is no binary for the architecture $(uname -m): build one from source" ;;
	esac
}

# download NAME saves a file of the release in $work.
download() {
	if has curl; then
		curl -fsSL --connect-timeout 30 --speed-limit 1 --speed-time 60 --max-filesize 1073741824 -o "$work/$1" "$url/$1"
	elif wget --version >/dev/null 2>&1; then
		wget -q -T 60 -O "$work/$1" "$url/$1"
	else # BusyBox, of which some builds crash on -T
		wget -q -O "$work/$1" "$url/$1"
	fi || fail "cannot download $source/$1: check the network and the free space in ${work%/*}, or set CLUSTER_RELEASE_URL to a mirror"
}

checksum() { openssl dgst -sha256 -r <"$1" | cut -d ' ' -f 1; }

# signed_checksum NAME prints the checksum of a file of the release.
signed_checksum() {
	download SHA256SUMS
	download SHA256SUMS.sig
	printf '%s\n' '-----BEGIN PUBLIC KEY-----' "$public_key" '-----END PUBLIC KEY-----' | fold -w 64 >"$work/key.pem"
	openssl dgst -sha256 -verify "$work/key.pem" -signature "$work/SHA256SUMS.sig" "$work/SHA256SUMS" >/dev/null 2>&1 ||
		fail "the signature of $source/SHA256SUMS is not valid, so the release may have been altered: nothing was installed"
	awk -v name="$1" '$2 == name {print $1}' "$work/SHA256SUMS" | grep . ||
		fail "the release at $source does not contain $1: nothing was installed"
}

# contains FILE TEXT searches a binary file. The grep of BusyBox would stop at each line's first NUL.
contains() { LC_ALL=C tr '\000' '\n' <"$1" | LC_ALL=C grep -aF "$2" >/dev/null; }

# check_target refuses to replace another program, or the binary of a node.
check_target() {
	[ -e "$target" ] || return 0
	[ -f "$target" ] && contains "$target" 'Go buildinf:' && contains "$target" "$project" ||
		fail "$target is another program: move it away, or set CLUSTER_INSTALL_DIR to another directory"
	agent=$(sed -n 's/^ExecStart=\([^ ]*\) agent.*/\1/p' /etc/systemd/system/cluster.service /usr/lib/systemd/system/cluster.service 2>/dev/null | head -n 1)
	# shellcheck disable=SC3013 # all shells have -ef, and it is in POSIX since 2024
	if [ "$agent" -ef "$target" ]; then
		fail "this host's agent runs $target: upgrade it with \`cluster upgrade -version $version\`, or set CLUSTER_INSTALL_DIR to install only the CLI"
	fi
}

# install_binary FILE replaces the target in one step, once the new binary is known to run.
install_binary() {
	if ! mkdir -p "$dir" 2>/dev/null || [ ! -w "$dir" ]; then
		has sudo || fail "cannot write to $dir: run this script as root, or set CLUSTER_INSTALL_DIR to a directory of your own"
		echo "Writing to $dir needs sudo."
		sudo=sudo
		sudo mkdir -p "$dir"
	fi
	staged=$($sudo mktemp "$dir/.cluster.XXXXXX")
	$sudo cp "$1" "$staged" || fail "cannot write to $dir: check its free space; nothing was installed"
	$sudo chmod 755 "$staged"
	"$staged" version >/dev/null || fail "the binary does not run in $dir on this host: nothing was installed"
	$sudo mv -f "$staged" "$target"
	staged=
}

print_next_steps() {
	[ "$(command -v cluster)" = "$target" ] || printf 'Add %s to the front of your PATH to run it as "cluster".\n' "$dir"
	printf '\nSet up a cluster on a Linux host, and run a Compose project on it:\n  cluster init root@HOST\n  cluster up\n'
}

[ -n "$public_key" ] ||
	fail "this copy has no release key, so it cannot verify downloads: use the install.sh of a release, or run \`make build\` in a clone"
has curl || has wget || fail "neither curl nor wget is installed: install one of them"
has openssl || fail "openssl is needed to verify the download: install it"
name=cluster_${version}_$(platform)

trap clean_up EXIT
trap 'exit 1' HUP INT TERM PIPE
work=$(mktemp -d)
expected=$(signed_checksum "$name")
if [ -f "$target" ] && [ -x "$target" ] && [ "$(checksum "$target")" = "$expected" ]; then
	printf 'cluster %s is already installed in %s.\n' "$version" "$dir"
	exit 0
fi
check_target
echo "Downloading $name"
download "$name"
[ "$(checksum "$work/$name")" = "$expected" ] ||
	fail "$source/$name does not match its signed checksum, so it is damaged or was altered: nothing was installed"
install_binary "$work/$name"
printf 'Installed cluster %s in %s.\n' "$version" "$dir"
print_next_steps
}
