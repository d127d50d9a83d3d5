# shellcheck shell=bash
# A cache of files that are built from this repository's earlier commits. It is in $CLUSTER_CI_CACHE:
# by default /var/cache/cluster-ci for root, and cluster-ci in the user's cache directory otherwise.

if [ "$(id -u)" = 0 ]; then
	cache=${CLUSTER_CI_CACHE:-/var/cache/cluster-ci}
else
	cache=${CLUSTER_CI_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/cluster-ci}
fi
cache=$(realpath -m "$cache")
export CGO_ENABLED=0 GOFLAGS="${GOFLAGS:-} -buildvcs=false -trimpath -tags=urfave_cli_no_docs"

# resolve_commit COMMIT sets $commit to the full hash of a commit, or of a version in .ci/releases.
resolve_commit() {
	if [ $# != 1 ]; then
		echo "usage: $0 COMMIT" >&2
		exit 2
	fi
	local name
	name=$(awk -v name="$1" '$1 == name { name = $2 } END { print name }' .ci/releases)
	commit=$(git rev-parse --quiet --verify "$name^{commit}") && return
	case $(git rev-parse --is-shallow-repository 2>/dev/null) in
	true) echo "commit $name is not in this shallow clone: run git fetch --unshallow" ;;
	false) echo "\"$name\" is neither a commit nor a version in .ci/releases: check it, or run git fetch" ;;
	*) echo "cannot read commit $name: use a git clone with the full history" ;;
	esac >&2
	exit 1
}

# cached NAME FUNCTION prints the path of the file NAME of $commit. If the file is missing, it calls
# FUNCTION in the commit's source, with the path to write. Concurrent callers wait for one build.
cached() {
	local file=$cache/released/$commit/$1
	[ -e "$file" ] || (
		mkdir -p "$(dirname "$file")"
		exec 9>"$file.lock"
		flock 9
		[ ! -e "$file" ] || exit 0
		echo "building $1 of ${commit:0:7}"
		work=$file.tmp
		trap 'rm -rf "$work"' EXIT
		rm -rf "$work" # a killed build leaves it behind
		mkdir -p "$work/source"
		git archive "$commit" | tar x -C "$work/source"
		cd "$work/source"
		"$2" "$work/output"
		mv "$work/output" "$file"
	) >&2
	echo "$file"
}
