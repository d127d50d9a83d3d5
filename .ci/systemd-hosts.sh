# shellcheck shell=bash
# Three Debian hosts for .ci/systemd, .ci/ssh-setup and .ci/release-test: containers with their own
# root file system, systemd and sshd, on a private bridge.
# They need root, debootstrap, systemd-nspawn and the host's
# configured package source. .ci/rootfs caches the base systems. Everything else is removed, also
# after a failure.
# shellcheck source=.ci/debian.sh
. .ci/debian.sh
top=$PWD
need_root
need systemd-nspawn systemd-container
need ip iproute2
need ssh-keygen openssh-client
[ -x bin/cluster ] && [ -x bin/hello ] || { echo "needs the binaries: make build bin/hello"; exit 2; }
names="first second third"
groups=$(awk '$3 == "cgroup2" {print $2; exit}' /proc/mounts)
[ -n "$groups" ] || { echo "needs the unified cgroup hierarchy"; exit 2; }

finish() {
	local status=$? name pid
	set +e # nothing may stop the cleanup, not even a closed output
	trap '' INT TERM PIPE
	[ $status = 0 ] || { for name in $names; do echo "--- $name"; tail -n 5 "$work/$name.console"; on "$name" journalctl -q --no-pager -n 60 -u 'cluster*' | grep -v 'Unknown key'; done; } 2>/dev/null
	for pid in $(cat "$work"/*.nspawn 2>/dev/null); do kill -KILL "$(leader "$pid")" "$pid" 2>/dev/null || :; done
	ip netns pids "$run-switch" 2>/dev/null | xargs -r kill -KILL 2>/dev/null || :
	for name in switch $names; do ip netns del "$run-$name" 2>/dev/null || :; done
	for name in $names; do
		for _ in $(seq 300); do # a cgroup can be removed once the kernel has ended its processes
			[ -d "$groups/$run-$name" ] || break
			find "$groups/$run-$name" -depth -type d -exec rmdir {} + 2>/dev/null || sleep 0.1
		done
		[ ! -d "$groups/$run-$name" ] || { echo "the processes of $name did not exit"; status=1; }
		rm -rf "/run/systemd/nspawn/propagate/$run-$name"
	done
	rm -rf --one-file-system "$work"
	exit $status
}

# leader PID: prints the init process of the container that this systemd-nspawn runs.
leader() { cat /proc/"$1"/task/*/children 2>/dev/null | awk '{print $1; exit}'; }

# on NAME COMMAND…: runs the command in that container, as root.
on() {
	local pid
	pid=$(leader "$(cat "$work/$1.nspawn")")
	shift
	nsenter -t "$pid" -m -u -i -n -p -C -r -w -- env -i PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin HOME=/root TERM=dumb LANG=C.UTF-8 "$@"
}

# eventually TEXT NAME COMMAND…: retries until the output matches TEXT, an extended regular expression.
eventually() {
	local text=$1 out=
	shift
	for _ in $(seq 120); do
		out=$(on "$@" 2>&1) || :
		grep -qE -- "$text" <<<"$out" && return
		sleep 0.5
	done
	echo "timed out waiting for '$text' from: $*"; echo "$out"; return 1
}

has() { grep -qE -- "$1" || { echo "the output does not match '$1'"; return 1; }; }

# fails COMMAND…: expects the command to fail. A plain "!" would not trigger set -e.
fails() { if "$@"; then echo "it should have failed: $*"; return 1; fi; }

# manual TEXT: prints the first shell block of the pages on installation, DNS and releases that contains TEXT.
manual() {
	awk -v text="$1" '/^```sh/{block = ""; in_block = 1; next}
		/^```/{if (in_block && index(block, text)) {printf "%s", block; exit} in_block = 0} in_block{block = block $0 "\n"}' "$top"/docs/{getting-started/install,guides/service-discovery,reference/releases}.md | grep . ||
		{ echo "the manual has no commands with '$1'" >&2; return 1; }
}

machines() {
	local rootfs=$1 n=0 name root
	ip netns add "$run-switch"
	ip -n "$run-switch" link add lan type bridge
	ip -n "$run-switch" address add 10.99.0.1/24 dev lan
	ip -n "$run-switch" link set lan up
	ssh-keygen -q -t ed25519 -N '' -f "$work/key"
	for name in $names; do
		n=$((n + 1)) root=$work/$name
		cp -a --reflink=auto "$rootfs" "$root"
		: >"$root/etc/machine-id"
		echo "$name" >"$root/etc/hostname"
		printf '127.0.0.1 localhost\n10.99.0.11 first\n10.99.0.12 second\n10.99.0.13 third\n' >"$root/etc/hosts"
		install -d -m 0700 "$root/root/.ssh"
		install -m 0600 "$work/key" "$root/root/.ssh/id_ed25519"
		install -m 0600 "$work/key.pub" "$root/root/.ssh/authorized_keys"
		echo 'StrictHostKeyChecking accept-new' >"$root/root/.ssh/config"
		mkdir -p "$root/root/project/bin"
		cp bin/cluster bin/hello "$root/root/project/bin"
		cp -r examples "$root/root/project"
		ip netns add "$run-$name"
		ip -n "$run-switch" link add "p$n" type veth peer name eth0 netns "$run-$name"
		ip -n "$run-switch" link set "p$n" master lan up
		ip -n "$run-$name" link set lo up
		ip -n "$run-$name" address add "10.99.0.1$n/24" dev eth0
		ip -n "$run-$name" link set eth0 up
		ip -n "$run-$name" route add default via 10.99.0.1
		mkdir "$groups/$run-$name" # each container gets its own cgroup tree
		SYSTEMD_NSPAWN_UNIFIED_HIERARCHY=1 SYSTEMD_NSPAWN_LOCK=0 sh -c 'echo $$ >"$0/cgroup.procs"; exec "$@"' "$groups/$run-$name" systemd-nspawn -q --register=no --keep-unit --boot --console=pipe --machine="$run-$name" --directory="$root" \
			--network-namespace-path="/run/netns/$run-$name" --capability=CAP_NET_ADMIN --resolv-conf=off --timezone=off >"$work/$name.console" 2>&1 </dev/null &
		echo $! >"$work/$name.nspawn"
		disown # do not report the job when finish kills it
	done
	for name in $names; do eventually 'running|degraded' "$name" systemctl is-system-running; done
}

# each_suite SUITE…: runs the script's function "try" on new hosts of each Debian suite.
each_suite() {
	for suite; do
		rootfs=$(.ci/rootfs "$suite")
		suite_start=$SECONDS
		run=cs$$ work=$(mktemp -d /var/tmp/cluster-systemd-XXXXXX)
		(
			trap finish EXIT
			trap 'exit 1' INT TERM PIPE
			echo "== $suite: boot"
			machines "$rootfs"
			on first systemctl --version | sed -n 1p
			try "$suite"
		)
		echo "== $suite: passed in $((SECONDS - suite_start)) s"
	done
}
