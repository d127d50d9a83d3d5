# shellcheck shell=bash disable=SC2154
# The results of the stages by commit, for .ci/run, which sets $cache, $run and $selected. A commit's
# directory has for each stage the file NAME with a line per run, the test events NAME.json of its last
# run, and the output of each failed run.

kept_commits=10

# clean_commit prints the hash of HEAD, unless the work tree differs from it.
clean_commit() { [ -n "$(git status --porcelain 2>&1)" ] || git rev-parse HEAD; }

# The results of a work tree with changes are neither recorded nor reused.
commit=$(clean_commit)
results=$cache/results/$commit

# open_results creates the commit's directory, and deletes those that were not used for the longest.
open_results() {
	[ -n "$commit" ] || { echo 'The work tree is not a clean commit, so no result is recorded.'; return; }
	mkdir -p "$results"
	touch "$results"
	# shellcheck disable=SC2012
	ls -dt "$cache"/results/* | tail -n +$((kept_commits + 1)) | xargs -r -d '\n' rm -rf
}

# record_result NAME RESULT records a stage that has ended, unless the work tree changed meanwhile.
record_result() {
	[ -n "$commit" ] && [ "$(clean_commit)" = "$commit" ] || return 0
	local now
	now=$(date -u +%FT%TZ)
	mkdir -p "$results"
	[ ! -e "$run/$1.json" ] || cp "$run/$1.json" "$results/"
	[ "$2" != FAILED ] || cp "$run/$1.log" "$results/$1-$now.log"
	echo "$now $2" >>"$results/$1"
}

# revoke_results REASON fails the stages of this run that have passed or were reused, for a fault of any of them.
revoke_results() {
	local name
	for name in $selected; do
		if has_passed "$name"; then record_result "$name" "FAILED: $1"; fi
	done
}

# last_result NAME prints the time and the result of the stage's last run on this commit, if any.
last_result() { [ -z "$commit" ] || [ ! -e "$results/$1" ] || tail -n 1 "$results/$1"; }

has_passed() { [[ $(last_result "$1") == *Z\ ok ]]; }

# reuse_result NAME adds the recorded result of a stage to this run.
reuse_result() {
	[ ! -e "$results/$1.json" ] || cp "$results/$1.json" "$run/"
	stage_row "$1" 0 "$(stage_column "$1" 3)" '' "ok at $(last_result "$1" | cut -d' ' -f1)" | tee -a "$run/stages"
}

# print_status prints each stage's last result, and fails unless all have passed. A pass does not
# hide the failures before it.
print_status() {
	[ -n "$commit" ] || { echo 'The work tree is not a clean commit, so it has no results: commit your changes.'; return 1; }
	local name tier time result failures missing=0
	printf 'Results of %s, in %s\n\n' "$(git log -1 --format='%h (%s)')" "$results"
	printf '  %-18s %-6s %-21s %s\n' STAGE TIER TIME RESULT
	while read -r name tier _; do
		read -r time result <<<"$(last_result "$name")"
		if [ -z "$result" ] && has_passed "$name-all"; then
			result="ok, as part of $name-all"
		elif ! has_passed "$name"; then
			missing=$((missing + 1))
		elif failures=$(grep -c FAILED "$results/$name"); then
			result+=", after $failures failed"
		fi
		printf '  %-18s %-6s %-21s %s\n' "$name" "$tier" "$time" "${result:-not run}"
	done < <(tail -n +2 <<<"$stage_table")
	printf '\nStages that have not passed: %d\n' $missing
	[ $missing = 0 ]
}
