# shellcheck shell=bash
# Stage timing and leak detection for .ci/run, which sets $run to its temporary directory.
: "${run:?}"

# stage NAME COMMAND... runs the command with NAME before each output line, and records its time
# and result. A failure does not stop the run: the other stages are still worth knowing.
stage() {
	local name=$1 start=$SECONDS result=ok status
	shift
	echo "== $name"
	set +e # errexit would be ignored inside a command that is tested with `||` or `if`
	(set -e; "$@") </dev/null 2>&1 | sed -u "s/^/[$name] /"
	status=${PIPESTATUS[0]}
	set -e
	[ "$status" = 0 ] || result=FAILED
	printf '  %-16s %5ds  %s\n' "$name" $((SECONDS - start)) $result >>"$run/stages"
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
	docker ps --format 'container {{.Names}}' || :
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
