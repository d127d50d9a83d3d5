# shellcheck shell=bash
# Stage timing, the Docker engine and leak detection for .ci/run. $run is its temporary directory.
: "${run:?}"

# run_stage NAME runs the stage with NAME before each output line, and records its time and result.
# A failure does not stop the run: the other stages are still worth knowing.
run_stage() {
	# shellcheck disable=SC2034
	local stage=$1 events=$run/$1.json start=$SECONDS result=ok status cpu
	cpu=$(cpu_seconds)
	echo "== $stage"
	set +e # errexit would be ignored inside a command that is tested with `||` or `if`
	(set -e; "stage_${stage//-/_}") </dev/null 2>&1 | tee "$run/$stage.log" | sed -u "s/^/[$stage] /"
	status=${PIPESTATUS[0]}
	set -e
	[ ! -e "$run/$stage.skipped" ] || result=$(cat "$run/$stage.skipped")
	[ "$status" = 0 ] || result=FAILED
	if [ "$result" = ok ]; then
		touch "$run/$stage.passed" # finish_stages records it, after the check for leaks
	else
		record_result "$stage" "$result"
	fi
	cpu=$(($(cpu_seconds) - cpu))s
	[ "$(stage_column "$stage" 4)" != idle ] || cpu=idle
	stage_row "$stage" $((SECONDS - start)) "$(stage_column "$stage" 3)" $cpu "$result" | tee -a "$run/stages"
}

# cpu_seconds prints how long this machine's cores have been busy, without low-priority processes.
cpu_seconds() { awk '$1 == "cpu" {print int(($2 + $4 + $7 + $8) / 100)}' /proc/stat; }

# stage_row NAME SECONDS BUDGET CPU RESULT prints a line of the summary.
stage_row() {
	local result=$5
	[ "$2" -le "$3" ] || result+="${result:+, }over budget"
	printf '  %-18s %5ds %6ds %7s  %s\n' "$1" "$2" "$3" "$4" "$result"
}

# needs_input VARIABLE ends the current stage as skipped unless the optional input is present.
needs_input() {
	[ -z "${!1:-}" ] || return 0
	echo "skipped: $1 is not set" >"$run/$stage.skipped"
	exit 0
}

# start_docker starts an engine unless one is running. stop_docker stops only that one.
start_docker() {
	docker version >/dev/null 2>&1 && return
	TMPDIR=/tmp dockerd --pidfile "$run/docker.pid" >"$run/docker.log" 2>&1 &
	for _ in $(seq 600); do
		docker version >/dev/null 2>&1 && return
		sleep 0.1
	done
	tail -n 40 "$run/docker.log"
	echo "the Docker engine did not start"
	return 1
}

stop_docker() {
	local pid
	pid=$(cat "$run/docker.pid" 2>/dev/null) || return 0
	kill "$pid"
	timeout 60 tail --pid "$pid" --sleep-interval 0.1 -f /dev/null
}

# Every process of a run inherits a timer slack slightly above the default of 50,000 ns. Unlike a
# variable or a process group, this tag survives setsid, setuid and an emptied environment.
process_tag=$((50001 + $$ % 40000))

# tagged COMMAND... runs the command so that tagged_processes finds it and all its descendants.
tagged() { (echo $process_tag >/proc/self/timerslack_ns; "$@"); }

# tagged_processes prints the IDs of those that are still running.
tagged_processes() {
	local pid
	{ grep -lsx $process_tag /proc/[0-9]*/timerslack_ns || :; } | cut -d/ -f3 | while read -r pid; do
		if grep -qsE '^State:\s+[^Z]' "/proc/$pid/status"; then echo "$pid"; fi
	done
}

# run_mounts prints the mount points in the run's directory, deepest first.
run_mounts() { awk -v dir="$run/" 'index($2, dir) == 1 {print $2}' /proc/self/mounts | sort -r; }

# host_objects prints the running containers, and the mounts that keep a namespace alive.
host_objects() {
	docker ps --format 'container {{.Names}}' 2>/dev/null || :
	awk '$3 == "nsfs" && $2 !~ "^/run/docker/" {print "namespace", $2}' /proc/self/mounts
}

# record_existing notes the host objects that are not the run's.
record_existing() { host_objects >"$run/existing"; }

# check_leaks STOP... fails if the run left a process, mount, namespace or container. The command
# STOP stops the services that the run started, which would also stop leaked containers.
check_leaks() {
	local pid leaks objects
	objects=$(host_objects | grep -vxFf "$run/existing" || :)
	"$@"
	for _ in $(seq 100); do # a process that was just killed needs a moment to exit
		[ -n "$(tagged_processes)" ] || break
		sleep 0.1
	done
	leaks=$(
		for pid in $(tagged_processes); do
			echo "process $pid in $(readlink "/proc/$pid/cwd"): $(tr '\0' ' ' <"/proc/$pid/cmdline")"
		done
		run_mounts | sed 's/^/mount /'
		echo "$objects"
	)
	[ -z "$leaks" ] || { printf 'The tests left these behind:\n%s\n' "$leaks"; return 1; }
}

# remove_leaks kills the run's processes and removes its mounts.
remove_leaks() {
	tagged_processes | xargs -r kill -KILL 2>/dev/null || :
	run_mounts | xargs -r -n1 umount -l || :
}
