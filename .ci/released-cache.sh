# shellcheck shell=bash
# A cache of tools, and of files that are built from earlier commits. It is in $CLUSTER_CI_CACHE:
# by default /var/cache/cluster-ci for root, and cluster-ci in the user's cache directory otherwise.

if [ "$(id -u)" = 0 ]; then
	cache=${CLUSTER_CI_CACHE:-/var/cache/cluster-ci}
else
	cache=${CLUSTER_CI_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/cluster-ci}
fi
cache=$(realpath -m "$cache")
GOFLAGS="${GOFLAGS:-} -buildvcs=false $(cat .ci/goflags)"
export CGO_ENABLED=0 GOFLAGS

# resolve_commit COMMIT sets $commit to the full hash of a commit, or of a version in .ci/releases,
# and $commit_cache to its directory for the target architecture.
resolve_commit() {
	if [[ $# != 1 || $1 = -* ]]; then
		echo "usage: $0 COMMIT" >&2
		exit 2
	fi
	local name
	name=$(awk -v name="$1" '$1 == name { name = $2 } END { print name }' .ci/releases)
	if commit=$(git rev-parse --quiet --verify "$name^{commit}"); then
		commit_cache=$cache/released/$commit/$(go env GOOS)-$(go env GOARCH)$(go env GOARM)
		return
	fi
	case $(git rev-parse --is-shallow-repository 2>/dev/null) in
	true) echo "commit $name is not in this shallow clone: run git fetch --unshallow" ;;
	false) echo "\"$name\" is neither a commit nor a version in .ci/releases: check it, or run git fetch" ;;
	*) echo "cannot read commit $name: use a git clone with the full history" ;;
	esac >&2
	exit 1
}

# build_once FILE FUNCTION creates FILE unless it exists. FUNCTION gets a temporary path to write,
# with the same base name. Concurrent callers wait for one build.
build_once() {
	[ -e "$1" ] || (
		mkdir -p "$(dirname "$1")"
		exec 9>"$1.lock"
		flock 9
		[ ! -e "$1" ] || exit 0
		echo "building $1"
		work=$1.tmp
		trap 'rm -rf "$work"' EXIT
		rm -rf "$work" # a killed build leaves it behind
		mkdir "$work"
		"$2" "$work/${1##*/}"
		mv "$work/${1##*/}" "$1"
	) >&2
}

# enter_source changes to a temporary copy of $commit. It is for the functions of build_once.
enter_source() {
	git archive --prefix=source/ "$commit" | tar x -C "$work"
	cd "$work/source" || exit
}
