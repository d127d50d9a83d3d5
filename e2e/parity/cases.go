package parity

import (
	"context"
	"fmt"
	"io"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// testCase is a task and its expected outcome.
type testCase struct {
	name           string
	image          string
	config         string   // added to the config block; LOG_SINK is a UDP address that discards logs
	task           string   // added to the task block
	group          string   // added to the group block; REGISTRY is the address of the images
	wantEnd        string   // in the format of outcome.ended; "" means "exit 0"
	wantEndBuiltin string   // overrides wantEnd for the built-in runtime, for intended differences
	serves         bool     // the task runs until it is stopped
	wantOutput     []string // texts that stdout must contain under both runtimes
	// reasons for intended differences, by path.Match pattern of the line's name
	allowedDiffs map[string]string

	driver        string // "" means docker
	engineMayFail string // why some Docker versions do not start the task
	inUserNS      bool   // the case also runs in a user namespace; see TestInUserNamespace
	// whenReady, if not nil, is called once the task has printed "ready".
	whenReady func(ctx context.Context, client *api.Client, alloc cluster.ID) error
}

// notStarted is the outcome of a task that fails to start.
const notStarted = "not started"

// commonDiffs are the intended differences in every case, with their reasons.
var commonDiffs = map[string]string{
	"env CLUSTER_TASK_ID":    "the agent identifies a task's processes by this variable",
	"file /proc/self/cgroup": "the built-in runtime shows only the container's own cgroups; with Docker it depends on the kernel",
	"mount /etc/hostname":    "the built-in runtime writes it into the container's root",
	"groups":                 "only the cgroup files that programs read for their limits exist",
	"root /.dockerenv":       "it exists for programs that detect containers; its mode is irrelevant",
}

const longKillTimeout = `kill_timeout = "20s"`

// script returns the config lines that run a shell script, which first prints "start".
func script(text string) string {
	return fmt.Sprintf("args = [\"/bin/sh\", \"-c\", %q]\n", "echo start; "+text)
}

// putVariable changes the template of case template-as-file.
func putVariable(ctx context.Context, client *api.Client, _ cluster.ID) error {
	_, err := client.PutVariable(ctx, &cluster.Variable{Path: "nomad/jobs/template-as-file", Items: map[string]string{"a": "b"}}, nil)
	return err
}

// execInBackground leaves a process behind, which signals the task after a second command has run.
func execInBackground(ctx context.Context, client *api.Client, alloc cluster.ID) error {
	for i, command := range []string{`(until test -e /tmp/go; do sleep 0.1; done; kill -USR1 1) &`, `touch /tmp/go`} {
		_, err := client.Exec(ctx, api.Exec{Alloc: alloc, Command: []string{"/bin/sh", "-c", command}, Stdout: io.Discard, Stderr: io.Discard}, api.Query{})
		if err != nil && i == 0 { // the task may exit before the second has returned
			return err
		}
	}
	return nil
}

// podTask is a task "pod" that serves on its loopback interface for as long as task "it" runs.
const podTask = `
task "pod" {
  driver       = "podman"
  kill_timeout = "100ms"
  config {
    image      = "REGISTRY/shell:1"
    args       = ["/bin/busybox", "nc", "-ll", "-p", "8080", "-e", "/bin/busybox", "echo", "from the pod"]
    static_mac = "02:00:00:00:00:07"
  }
}
`

// callPod prints the response of podTask and the MAC address of the network.
var callPod = script(`until busybox nc 127.0.0.1 8080 2>/dev/null; do sleep 0.1; done; cat /sys/class/net/eth0/address`)

const groupDNS = "dns {\n  servers = [\"192.0.2.53\"]\n  searches = [\"example.test\"]\n}\n"

var (
	showDNS = script(`grep -E "^(nameserver|search)" /etc/resolv.conf | sort`)
	wantDNS = []string{"start\nnameserver 192.0.2.53\nsearch example.test\n"}
	wantPod = []string{"from the pod\n02:00:00:00:00:07\n"}
)

var testCases = []testCase{
	// Images of all kinds, without overrides.
	{name: "bare", image: "bare"},
	{name: "plain", image: "plain"},
	{name: "shell", image: "shell", wantOutput: []string{`args: /bin/sh `}},
	{name: "named", image: "named", wantOutput: []string{"status Uid\t\"1000 1000", "status Gid\t\"1001 1001", "status Groups\t\"29 50 1001\"", "env HOME\t\"/home/app\""}},
	{name: "numbered", image: "numbered"},
	{name: "nobody", image: "nobody"},
	{name: "grouped", image: "grouped"},
	{name: "pair", image: "pair"},
	{name: "strange", image: "strange"},
	{name: "stranger", image: "stranger", wantEnd: notStarted},
	{name: "elsewhere", image: "elsewhere", wantOutput: []string{"dir\t\"/srv/not-there"}},
	{name: "words", image: "words", wantOutput: []string{`env EQUALS` + "\t" + `"a=b==c"`}},
	{name: "files", image: "files"},
	{name: "keeps", image: "keeps", config: `args = ["list", "/data", "/empty", "/made"]`},
	{name: "links", image: "links", allowedDiffs: map[string]string{"mount /*/resolv.conf": "a mount on a symlink is listed at the link's target"}},
	{name: "old", image: "old"},
	{name: "labelled", image: "labelled", serves: true, wantEnd: "exit 7"},

	// Task options that override the image.
	{name: "args", image: "shell", config: `args = ["/bin/echo", "a b", "", "$HOME", "$${HOME}", "*"]`, wantOutput: []string{"a b  $HOME ${HOME} *\n"}},
	{name: "command", image: "shell", config: "command = \"/bin/sh\"\nargs = [\"-c\", \"echo $0 $1; pwd\", \"x\", \"y\"]", wantOutput: []string{"x y\n/home/app\n"}},
	{name: "command-after-entrypoint", image: "plain", config: "command = \"exit\"\nargs = [\"42\"]", wantEnd: "exit 42"},
	{name: "entrypoint", image: "plain", config: `entrypoint = ["/bin/sh", "-c", "echo $0; exit 1"]`, wantEnd: "exit 1", wantOutput: []string{"/bin/sh\n"}},
	{name: "entrypoint-and-args", image: "plain", config: "entrypoint = [\"echo\", \"one\"]\nargs = [\"two\"]", wantOutput: []string{"one two\n"}},
	{name: "task-user", image: "named", task: `user = "daemon"`},
	{name: "task-user-and-group", image: "named", task: `user = "1000:audio"`},
	{name: "groups", image: "named", config: `group_add = ["audio", "777"]`},
	{name: "work-dir", image: "named", config: `work_dir = "/made/here"`, wantOutput: []string{"dir\t\"/made/here"}},
	{name: "env", image: "words", task: "env {\n  TWICE = \"third\"\n  EMPTY_TOO = \"\"\n  PATH = \"/mine\"\n  QUOTES = \"\\\"\"\n}", wantOutput: []string{"env TWICE\t\"third\"", "env PATH\t\"/mine\""}},

	// Exits and start failures.
	{name: "ends-with-0", image: "plain", config: `args = ["exit", "0"]`},
	{name: "ends-with-255", image: "plain", config: `args = ["exit", "255"]`, wantEnd: "exit 255"},
	{name: "not-executable", image: "broken", config: `command = "/plain-text"`, wantEnd: notStarted},
	{name: "not-there", image: "broken", config: `command = "/none"`, wantEnd: notStarted},
	{name: "not-in-path", image: "broken", config: `command = "none"`, wantEnd: notStarted},
	{name: "a-folder", image: "broken", config: `command = "/a-folder"`, wantEnd: notStarted},
	{name: "no-first-line", image: "broken", config: `command = "/no-first-line"`, wantEnd: "exit 1", wantEndBuiltin: notStarted, allowedDiffs: map[string]string{"stderr 1": "the built-in runtime refuses to start it, with a remedy"}},
	{name: "lost-interpreter", image: "broken", config: `command = "/lost"`, wantEnd: "exit 1", wantEndBuiltin: notStarted, allowedDiffs: map[string]string{"stderr 1": "the built-in runtime refuses to start it, with a remedy"}},
	{name: "not-its-users", image: "broken", config: `command = "/closed"`, task: `user = "5"`, wantEnd: notStarted},
	{name: "script", image: "broken", config: "command = \"script\"\nargs = [\"a b\", \"c\"]", wantEnd: "exit 1", wantOutput: []string{"/script a b c\n"}},
	{name: "shell-126", image: "shell", config: `args = ["/bin/sh", "-c", "/etc/passwd"]`, wantEnd: "exit 126"},
	{name: "shell-127", image: "shell", config: `args = ["/bin/sh", "-c", "none"]`, wantEnd: "exit 127"},
	{name: "killed", image: "shell", config: `args = ["/bin/sh", "-c", "sleep 100 & { kill -9 $!; wait $!; } 2>/dev/null; echo $?; (kill -SEGV $(sh -c 'echo $PPID')); exit $?"]`, wantEnd: "exit 139", wantOutput: []string{"137\n"}},
	{name: "killed-below-init", image: "plain", config: "args = [\"kill\", \"9\"]\ninit = true", wantEnd: "exit 137"},
	{name: "out-of-memory", image: "plain", config: `args = ["eat"]`, wantEnd: "exit 137 out of memory"},

	// Stopping tasks.
	{name: "stopped", image: "plain", config: `args = ["serve"]`, serves: true, wantEnd: "exit 7", task: longKillTimeout, wantOutput: []string{"got terminated"}},
	{name: "stopped-as-its-image-says", image: "stops", serves: true, wantEnd: "exit 7", task: longKillTimeout, wantOutput: []string{"got quit"}},
	{name: "stopped-by-number", image: "stops-by-number", serves: true, wantEnd: "exit 7", task: longKillTimeout, wantOutput: []string{"got interrupt"}},
	{name: "stopped-by-kill-signal", image: "stops", serves: true, wantEnd: "exit 7", task: longKillTimeout + "\nkill_signal = \"SIGINT\"", wantOutput: []string{"got interrupt"}},
	{name: "ignoring", image: "plain", config: `args = ["serve", "terminated"]`, serves: true, wantEnd: "exit 137 after the timeout", task: `kill_timeout = "1500ms"`, wantOutput: []string{"got terminated"}},
	{name: "without-handler", image: "shell", config: `args = ["/bin/sh", "-c", "echo ready; exec sleep 1000"]`, serves: true, wantEnd: "exit 137 after the timeout", task: `kill_timeout = "1500ms"`},
	{name: "without-handler-below-init", image: "shell", config: "args = [\"/bin/sh\", \"-c\", \"echo ready; exec sleep 1000\"]\ninit = true", serves: true, wantEnd: "exit 143", task: longKillTimeout},
	{name: "shell-with-child", image: "shell", config: `args = ["/bin/sh", "-c", "trap 'echo trapped; exit 5' TERM; echo ready; sleep 1000 & wait"]`, serves: true, wantEnd: "exit 5", task: longKillTimeout, wantOutput: []string{"trapped"}},
	{name: "parent", image: "plain", config: `args = ["parent"]`, serves: true, wantEnd: "exit 7", task: longKillTimeout, wantOutput: []string{"first process: true", "a zombie"}},
	{name: "parent-below-init", image: "plain", config: "args = [\"parent\"]\ninit = true", serves: true, wantEnd: "exit 7", task: longKillTimeout, wantOutput: []string{"first process: false", "gone"}},

	// Output.
	{name: "says", image: "plain", config: `args = ["say"]`, wantEnd: "exit 3", allowedDiffs: map[string]string{"stdout 303": "an engine's log keeps only text; the built-in runtime keeps all bytes"}},

	// What images expect of a runtime.
	{name: "mtab", image: "shell", config: script(`grep -c " /proc proc " /etc/mtab`), wantOutput: []string{"1\n"}, inUserNS: true},
	{name: "deleted-files", image: "unusual", config: script(`ls /opaque; rm -r /tree && mkdir /tree && ls /tree && echo empty`), wantOutput: []string{"start\nnew\nempty\n"}, inUserNS: true},
	{name: "foreign-xattr", image: "apple", config: script(`cat /file`), wantOutput: []string{"text"}, engineMayFail: "Docker 25 and later refuse attributes that the file system lacks"},
	{name: "image-volumes", image: "unusual", config: script(`cd /data; i=$(stat -c %i old); mv old new; test $i = $(stat -c %i new) && echo renamed; ls -d /relative`),
		wantOutput: []string{"renamed\n/relative\n"}, inUserNS: true},
	{name: "volume-keeps-metadata", image: "files", config: "mount {\n  type = \"volume\"\n  target = \"/f\"\n}", wantOutput: []string{"security.capability=01", "links 2"},
		allowedDiffs: map[string]string{"list /f/noted": "older engines copy no attribute but the capabilities"}},
	{name: "log-through-init", image: "shell", config: script(`echo logged >/proc/1/fd/1`) + "init = true", task: `user = "app"`, wantOutput: []string{"logged\n"}, inUserNS: true},
	{name: "mount-below-proc", image: "shell", config: script(`cat /proc/meminfo`) + `volumes = ["local/meminfo:/proc/meminfo:ro"]`,
		task: "template {\n  destination = \"local/meminfo\"\n  data = \"MemTotal: 1 kB\"\n}", wantOutput: []string{"MemTotal: 1 kB"}, inUserNS: true},
	{name: "mount-over-sysctls", image: "shell", config: script(`true`) + `volumes = ["local:/proc/sys"]`, wantEnd: notStarted},
	{name: "device-as-volume", image: "shell", config: script(`head -c 4 /dev/random | wc -c`) + `volumes = ["/dev/urandom:/dev/random"]`, wantOutput: []string{"4\n"}},
	{name: "dev-as-volume", image: "shell", config: script(`echo x >/dev/null && echo written`) + `volumes = ["/dev:/dev"]`, wantOutput: []string{"written\n"}},
	{name: "device-owner", image: "shell", config: script(`chown app /dev/own && chmod 660 /dev/own && touch /dev/null && stat -c "%u %a" /dev/own`) +
		`devices = [{ host_path = "/dev/zero", container_path = "/dev/own" }]`, wantOutput: []string{"1000 660\n"}},
	{name: "other-device", image: "shell", config: script(`mknod /tmp/other b 240 0 && cat /tmp/other 2>&1; true`), wantOutput: []string{"Operation not permitted"}},
	{name: "privileged", image: "shell", config: script(`echo x >/dev/null && echo written`) + "privileged = true", wantOutput: []string{"written\n"}, inUserNS: true,
		engineMayFail: "older engines need all capabilities themselves"},
	{name: "tmpfs-options", driver: "podman", image: "shell", config: script(`cp /bin/busybox /run && /run/busybox stat -c %a /run; grep -o "size=4096k" /proc/mounts`) +
		`tmpfs = ["/run:exec,size=4m,mode=750"]`, wantOutput: []string{"750\nsize=4096k\n"}},
	{name: "template-as-file", image: "shell", config: script(`trap "cat /etc/app.conf; exit 0" HUP; cat /etc/app.conf; echo ready; sleep 1000 & wait`) + `volumes = ["local/app.conf:/etc/app.conf"]`,
		task: `
template {
  destination   = "local/app.conf"
  data          = "{{ range nomadVarList \"nomad/jobs/template-as-file\" }}new{{ else }}old{{ end }}\n"
  splay         = "0s"
  change_mode   = "signal"
  change_signal = "SIGHUP"
}`, whenReady: putVariable, wantOutput: []string{"old\nready\nnew\n"}},
	{name: "exec-in-background", image: "shell", config: script(`trap "echo survived; exit 0" USR1; echo ready; sleep 1000 & wait`), whenReady: execInBackground, wantOutput: []string{"survived\n"}, inUserNS: true},

	// Privileges.
	{name: "tries", image: "plain", config: `args = ["try"]`},
	{name: "tries-as-somebody", image: "named", config: `args = ["try"]`},
	{name: "read-only", image: "plain", config: "args = [\"try\"]\nreadonly_rootfs = true"},
	{name: "read-only-with-volumes", image: "keeps", config: "args = [\"list\", \"/data\", \"/empty\", \"/made\"]\nreadonly_rootfs = true"},
	{name: "capabilities", image: "plain", config: "cap_add = [\"net_raw\", \"CAP_SYS_NICE\"]\ncap_drop = [\"chown\"]"},
	{name: "no-capabilities", image: "named", config: "cap_drop = [\"all\"]\nsecurity_opt = [\"no-new-privileges\"]"},
	{name: "unconfined", image: "plain", config: `security_opt = ["seccomp=unconfined"]`},

	// Limits, mounts, devices and networks.
	{name: "limits", image: "plain", config: "pids_limit = 50\nshm_size = 1000000\noom_score_adj = 300\nulimit {\n  nofile = \"1000:2000\"\n  core = \"0\"\n  nproc = \"4000\"\n}\ncpu_hard_limit = true\nmemory_hard_limit = 64"},
	{name: "cpu-quota-and-period", image: "plain", config: "cpu_limit = 0.255\ncpu_cfs_period = 50000", wantOutput: []string{"\t\"12750"}},
	{name: "sysctl", image: "plain", config: "sysctl = {\n  \"net.core.somaxconn\" = \"99\"\n  \"kernel.shmmax\" = \"12345678\"\n  \"net.ipv4.ip_unprivileged_port_start\" = \"1000\"\n}"},
	{name: "volume-with-content", image: "keeps", config: "args = [\"list\", \"/data\"]\nmount {\n  type = \"volume\"\n  target = \"/data\"\n}", wantOutput: []string{"list /data\t\"040750 of 1000:50\""}},
	{name: "mounts", image: "plain", config: `
volumes = ["made:/of-the-instance:ro", "/usr/share:/usr/share:ro", "local/x:/local-x"]
mount {
  type   = "tmpfs"
  target = "/memory"
  tmpfs_options {
    size = 1000000
    mode = "0700"
  }
}
mount {
  type     = "bind"
  source   = "local"
  target   = "/bound"
  readonly = true
}
mount {
  type   = "volume"
  target = "/unnamed"
}`},
	{name: "devices", image: "plain", config: `
devices = [
  {
    host_path      = "/dev/null"
    container_path = "/dev/own"
  }
]`},
	{name: "names", image: "plain", config: `
hostname           = "me.example"
extra_hosts        = ["db:10.0.0.1", "six:::1"]
dns_servers        = ["10.1.2.3"]
dns_search_domains = ["example.test"]
dns_options        = ["ndots:3"]`,
		allowedDiffs: map[string]string{"name <short>": "the name of the group's network is there too", "name me": "each node has its own addresses"}},
	{name: "namespaces-of-the-node", image: "plain", config: "ipc_mode = \"host\"\ncgroupns = \"host\""},
	{name: "network-of-the-node", image: "plain", config: `network_mode = "host"`},
	{name: "no-network", image: "plain", config: `network_mode = "none"`, inUserNS: true, wantOutput: []string{"ip_unprivileged_port_start\t\"0"}},
	{name: "hostname-on-host-network", image: "plain", config: "network_mode = \"host\"\nhostname = \"me\""},
	{name: "hostname-without-network", image: "plain", config: "network_mode = \"none\"\nhostname = \"me\""},
	{name: "network-of-the-group", image: "plain", group: "network {\n  mode = \"bridge\"\n  hostname = \"shared\"\n  port \"http\" {\n    to = 80\n  }\n}",
		allowedDiffs: map[string]string{"env *_http": "each node has its own ports and addresses", "env *_ALLOC_IP": "each node has its own subnet"}},
	{name: "group-dns", image: "shell", config: showDNS, group: "network {\n" + groupDNS + "}", wantOutput: wantDNS},
	{name: "group-dns-on-host-network", image: "shell", config: showDNS + `network_mode = "host"`, group: "network {\n" + groupDNS + "}", wantOutput: wantDNS},
	{name: "group-dns-beside-bridge", image: "shell", config: showDNS + `network_mode = "host"`, group: "network {\nmode = \"bridge\"\n" + groupDNS + "}", wantOutput: wantDNS},
	{name: "mac-address", image: "shell", config: script(`cat /sys/class/net/eth0/address`) + `mac_address = "02:00:00:00:00:01"`, wantOutput: []string{"02:00:00:00:00:01\n"}},
	{name: "network-of-a-task", driver: "podman", image: "shell", config: callPod + `network_mode = "task:pod"`, task: "leader = true", group: podTask, wantOutput: wantPod},
	{name: "network-of-a-container-in-bridge", image: "shell", config: callPod + `network_mode = "container:pod-${NOMAD_ALLOC_ID}"`, task: "leader = true",
		group: podTask + `network { mode = "bridge" }`, wantOutput: wantPod},
	{name: "unknown-port-in-bridge", image: "shell", config: script(`true`) + `ports = ["web"]`, group: `network { mode = "bridge" }`},
	{name: "selinux-label", image: "shell", config: script(`true`) + `security_opt = ["label=type:spc_t"]`},
	{name: "log-driver", image: "shell", config: script(`echo logged`) + "logging {\n  type = \"gelf\"\n  config {\n    gelf-address = \"udp://LOG_SINK\"\n  }\n}", wantOutput: []string{"start\nlogged\n"}},
	{name: "port", image: "plain", config: `ports = ["http"]`, group: "network {\n  port \"http\" {\n    to = 80\n  }\n}", allowedDiffs: map[string]string{"env *_http": "each node has its own ports and addresses"}},
}
