#!/usr/bin/env bash
# Demonstrates a three-node cluster on loopback: a web service with DNS, an agent crash, a node failure,
# a rolling update, a container, and a call between two hosts made of network namespaces.
# `make demo` builds what it needs. It needs no Docker and no fixed port. Without root, it skips the
# container and the two hosts.
#
#	examples/demo.sh             runs the demo and cleans up
#	KEEP=1 examples/demo.sh      leaves the cluster running, and prints how to use and stop it
#	examples/demo.sh stop DIR    stops what KEEP=1 left in DIR
set -eu -o pipefail
cd "$(dirname "$0")/.."
root=$PWD
nodes="one two three"

say() { printf '\n\033[1m== %s\033[0m\n' "$*"; }
run() { printf '$ %s\n' "$*"; "$@"; }
# follow runs a job until it is healthy, and prints its deployment's progress.
follow() { printf '$ cluster job run %s | grep Deployment\n' "$*"; "$root/bin/cluster" job run "$@" | grep Deployment; }
cluster() { printf '$ cluster %s\n' "$*"; "$root/bin/cluster" "$@"; }

# until_true WHAT COMMAND…: repeats the command until it succeeds, 20 s at most.
until_true() {
	local what=$1 end=$((SECONDS + 20))
	shift
	until "$@" >/dev/null 2>&1; do
		[ "$SECONDS" -lt "$end" ] || { echo "timed out waiting until $what"; return 1; }
		sleep 0.05
	done
}

# demo_pids [NODE] prints the process IDs of the demo, or of one node. They have the demo directory
# in their environment, except for WireGuard processes, which have it in their arguments.
demo_pids() {
	{ grep -lsaz "=$dir/${1:-}" /proc/[0-9]*/environ; grep -lsaz "^$dir/${1:-}.*[t]unnel$" /proc/[0-9]*/cmdline; } | cut -d/ -f3 | sort -u || :
}

# clear kills the demo's processes, and removes their cgroups and the demo directory.
clear() {
	local left node sum
	while left=$(demo_pids) && [ -n "$left" ]; do
		# shellcheck disable=SC2086
		kill -9 $left 2>/dev/null || :
		sleep 0.05
	done
	for node in $nodes east west; do
		sum=$(printf %s "$dir/$node/supervisor" | sha256sum)
		find /sys/fs/cgroup -depth -type d -path "*/cluster-${sum:0:12}*" -exec rmdir {} + 2>/dev/null || :
	done
	awk -v dir="$dir/" 'index($2, dir) == 1 {print $2}' /proc/mounts | while read -r at; do umount -l "$at"; done # secrets directories of killed tasks
	rm -rf "$dir"
}

# The following functions simulate two hosts, east and west. Each is a process that keeps a network
# namespace and a mount namespace alive.

# netns_problem prints why network namespaces cannot be created, or nothing.
netns_problem() {
	local program
	[ "$(id -u)" = 0 ] || { echo "root is required"; return; }
	for program in unshare nsenter ip; do
		command -v $program >/dev/null || { echo "$program is not installed"; return; }
	done
	unshare --net --mount ip link set lo up 2>&1 | head -n 1
	[ -e /dev/net/tun ] || echo "/dev/net/tun does not exist"
}

# machine NAME creates a host, and stores its process ID in the variable NAME.
machine() {
	CLUSTER_DEMO=$dir/$1/ unshare --net --mount --propagation private sleep 1000 &
	eval "$1=$!"
	disown
	until_true "host $1 exists" sh -c "[ \$(readlink /proc/$!/ns/net) != \$(readlink /proc/self/ns/net) ] && [ \$(cat /proc/$!/comm) = sleep ]"
}

# at NAME COMMAND… runs the command on that host.
at() { local holder=$1; shift; nsenter --net --mount --target "${!holder}" "$@"; }

# plug NAME ADDRESS configures the host's end of the veth pair.
plug() { at "$1" sh -ec "ip link set lo up; ip address add $2/24 dev lan0; ip link set lan0 up; ip route add default dev lan0"; }

# between shows a task that calls a service on another host by name.
between() {
	local node why
	why=$(netns_problem)
	if [ -n "$why" ]; then
		echo "Skipped, because network namespaces cannot be created: $why."
		echo "On real hosts, run examples/between.hcl with agents that run as root."
		return
	fi
	machine east
	machine west
	ip link add name "lan0" netns "$east" type veth peer name lan0 netns "$west"
	plug east 192.0.2.1
	plug west 192.0.2.2
	for node in east west; do
		printf 'name = "%s"\ndata_dir = "%s"\nbind_addr = "%s"\nplugin "raw_exec" {\n  config { enabled = true }\n}\n' \
			$node "$dir/$node" "$([ $node = east ] && echo 192.0.2.1 || echo 192.0.2.2)" >"$dir/$node.hcl"
	done
	local CLUSTER_ADDR=unix://$dir/east/api.sock
	CLUSTER_DEMO=$dir/east/ at east "$root/bin/cluster" agent -bootstrap -config "$dir/east.hcl" >>"$dir/east.log" 2>&1 &
	disown
	ready 1
	CLUSTER_JOIN=$("$root/bin/cluster" join-token client 2>/dev/null) CLUSTER_DEMO=$dir/west/ at west "$root/bin/cluster" agent -config "$dir/west.hcl" >>"$dir/west.log" 2>&1 &
	disown
	ready 2
	follow examples/between.hcl
	until_true "the task on west gets a response" sh -c "'$root/bin/cluster' alloc logs -job between reader | grep -q hello"
	printf '$ cluster alloc logs -job between reader    # a task on west that requests http://page.cluster.internal/\n'
	"$root/bin/cluster" alloc logs -job between reader | grep hello | head -n 1
	cluster doctor network
	# shellcheck disable=SC2046
	kill -9 $(demo_pids east/) $(demo_pids west/) 2>/dev/null || :
}

# show_container runs a container, if the nodes can.
show_container() {
	local why
	why=$("$root/bin/cluster" node status -json one | sed -n '/"docker": {/,/"HealthDescription"/s/.*"HealthDescription": "\(.*\)",$/\1/p')
	case $why in
	Healthy*) ;;
	*) echo "Skipped: $why"; return ;;
	esac
	follow examples/container.hcl
	until_true "its name resolves" "$root/bin/hello" -dns "$(address one):$((port + 3))" -get http://container.cluster.internal/
	fetch one container
	cluster job stop -purge container | tail -n 1
}

if [ "${1:-}" = stop ]; then
	dir=${2:?pass the directory that the demo printed}
	[ -e "$dir/demo" ] || { echo "$dir is not a demo directory"; exit 1; }
	clear
	exit
fi

dir=$(mktemp -d "${TMPDIR:-/tmp}/demo-XXXXXX")
# finish STATUS cleans up and exits. A signal that arrives before the first line restarts it.
finish() {
	trap '' INT TERM HUP
	if [ "$1" != 0 ] && [ "$1" != 130 ]; then
		echo
		echo "the demo failed; agent logs:"
		tail -n 20 "$dir"/*.log 2>/dev/null || :
	fi
	clear
	trap - EXIT
	exit "$1"
}
trap 'finish $?' EXIT
trap 'finish 130' INT TERM HUP
touch "$dir/demo"

# Use free ports and one loopback address per node, so that a cluster on this host is not disturbed.
port=$(cat /proc/net/{tcp,udp}{,6} 2>/dev/null | awk -v seed=$RANDOM '
	$1 ~ /:$/ {split($2, at, ":"); used[at[2]] = 1}
	END {for (try = 0; try < 440; try++) {
		base = 10000 + (seed * 50 + try * 50) % 22000; free = 1
		for (p = base; p < base + 50; p++) free = free && !(sprintf("%04X", p) in used)
		if (free) {print base; exit}
	}}')
[ -n "$port" ] || { echo "cannot find 50 consecutive free ports"; exit 1; }
network=127.0.$((port / 50 % 250 + 1))
address() { case $1 in one) echo "$network.1" ;; two) echo "$network.2" ;; three) echo "$network.3" ;; esac; }
first() { case $1 in one) echo $((port + 4)) ;; two) echo $((port + 19)) ;; three) echo $((port + 34)) ;; esac; }

# agent NODE [flag…] starts a node.
agent() {
	local node=$1
	shift
	cat >"$dir/$node.hcl" <<-END
		name      = "$node"
		data_dir  = "$dir/$node"
		bind_addr = "$(address "$node")"
		ports {
		  http = $port
		  rpc  = $((port + 1))
		  serf = $((port + 2))
		  dns  = $((port + 3))
		}
		client { # the nodes share one host, so they split its ports
		  min_dynamic_port = $(first "$node")
		  max_dynamic_port = $(($(first "$node") + 14))
		}
		plugin "raw_exec" {
		  config { enabled = true }
		}
		plugin "docker" { # leave an installed Docker engine alone
		  config { engine = "built-in" }
		}
	END
	CLUSTER_DEMO=$dir/$node "$root/bin/cluster" agent "$@" -config "$dir/$node.hcl" >>"$dir/$node.log" 2>&1 &
	eval "supervisor_$node=$!"
	disown
}

ready() { # COUNT
	until_true "$1 nodes are ready" sh -c "[ \$('$root/bin/cluster' node status | grep -c ' ready') = $1 ]"
}

# names prints each live node's DNS answer for the service.
names() {
	local node
	for node in $living; do
		printf 'DNS on %-6s ' "$node"
		"$root/bin/hello" -dns "$(address "$node"):$((port + 3))" -resolve hello.cluster.internal | paste -sd' '
	done
}

# dns_agrees COUNT reports whether all live nodes return the same COUNT endpoints.
dns_agrees() {
	local node answer first=
	for node in $living; do
		answer=$("$root/bin/hello" -dns "$(address "$node"):$((port + 3))" -resolve hello.cluster.internal) || return 1
		[ "$(wc -l <<<"$answer")" = "$1" ] && [ "${first:=$answer}" = "$answer" ] || return 1
	done
}

# dns_excludes NODE reports whether no live node returns an endpoint on NODE.
dns_excludes() {
	local node answer
	for node in $living; do
		answer=$("$root/bin/hello" -dns "$(address "$node"):$((port + 3))" -resolve hello.cluster.internal) || return 1
		! grep -qF "$(address "$1"):" <<<"$answer" || return 1
	done
}

# fetch NODE [SERVICE] requests a page by name, through that node's DNS server.
fetch() {
	local url=http://${2:-hello}.cluster.internal/
	printf '%s via DNS on %s: ' "$url" "$1"
	"$root/bin/hello" -dns "$(address "$1"):$((port + 3))" -get "$url"
}

tasks() { demo_pids "$1/alloc" | sort | paste -sd' '; }

# clock prints the seconds since $begun.
clock() { awk -v a="$begun" -v b="$EPOCHREALTIME" 'BEGIN {printf "%.1f s", b - a}'; }

say "Start three nodes, each a server and a client; two join with a token"
living=$nodes
export CLUSTER_ADDR=http://$(address one):$port
printf '$ cluster agent -bootstrap    # on %s\n' "$(address one)"
agent one -bootstrap
ready 1
for node in two three; do
	printf '$ CLUSTER_JOIN=$(cluster join-token server) cluster agent    # on %s\n' "$(address $node)"
	CLUSTER_JOIN=$("$root/bin/cluster" join-token server 2>/dev/null) agent $node
done
ready 3
cluster node status

say "Run a web service, spread over the nodes"
follow examples/hello.hcl
cluster service info hello

say "Resolve the service through each node's DNS server"
until_true "all DNS servers agree" dns_agrees 3
names
for node in $living; do fetch $node; done

say "Kill the agent on node two: the supervisor restarts it, and tasks keep running"
before=$(tasks two)
agent=$(sed -n 's/.*msg="agent started" pid=//p' "$dir/two.log" | tail -n 1)
run kill -9 "$agent"
until_true "the agent has restarted" sh -c "[ \$(grep -c 'agent started' '$dir/two.log') = 2 ]"
ready 3
until_true "all DNS servers agree" dns_agrees 3
[ "$before" = "$(tasks two)" ] || { echo "tasks were: $before, are: $(tasks two)"; exit 1; }
echo "the task still has the same process ID: $before"

say "Fail node one, the leader: kill its agent, supervisor and tasks"
living="two three"
export CLUSTER_ADDR=http://$(address two):$port
begun=$EPOCHREALTIME
# shellcheck disable=SC2046
run kill -9 $(demo_pids one)
until_true "its endpoint is gone" dns_excludes one
echo "after $(clock) its endpoint is gone from DNS:"
names
until_true "there is a replacement" dns_agrees 3
echo "after $(clock) its allocation runs on another node:"
names
for node in $living; do fetch $node; done
cluster node status
cluster job status hello | sed -n '/^Allocations/,$p'

say "Restart node one: it rejoins with its certificate, and needs no token"
living=$nodes
printf '$ cluster agent    # on %s\n' "$(address one)"
agent one
ready 3
until_true "gossip has all three" sh -c "[ \$('$root/bin/cluster' server members | grep -c alive) = 3 ]"
cluster server members

say "Run a rolling update; DNS follows it"
follow -var release=2 examples/hello.hcl
until_true "all DNS servers agree" dns_agrees 3
names
fetch one

say "Run a container from a local image, without Docker or a registry"
show_container

say "Call a service on another host by name, over the encrypted overlay network"
between

if [ -n "${KEEP:-}" ]; then
	cat <<-END

		The cluster is still running. To use it:

		    export PATH=$root/bin:\$PATH CLUSTER_ADDR=$CLUSTER_ADDR
		    cluster node status
		    cluster job run -var release=3 examples/hello.hcl
		    hello -dns $(address three):$((port + 3)) -get http://hello.cluster.internal/

		The DNS of nodes one, two and three is on port $((port + 3)) of $network.1, .2 and .3. To stop all of it:

		    examples/demo.sh stop $dir
	END
	trap - EXIT
	exit
fi

say "Clean up"
cluster job stop -purge hello | tail -n 1
run kill -TERM $supervisor_one $supervisor_two $supervisor_three
until_true "all agents have exited" sh -c "! grep -lsaz '=$dir/' /proc/[0-9]*/environ"
echo "no process is left; deleting $dir"
