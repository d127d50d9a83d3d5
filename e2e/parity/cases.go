package parity

// testCase is a task and its expected outcome.
type testCase struct {
	name           string
	image          string
	config         string   // added to the config block
	task           string   // added to the task block
	group          string   // added to the group block
	wantEnd        string   // in the format of outcome.ended; "" means "exit 0"
	wantEndBuiltin string   // overrides wantEnd for the built-in runtime, for intended differences
	serves         bool     // the task runs until it is stopped
	wantOutput     []string // texts that stdout must contain under both runtimes
	// reasons for intended differences, by path.Match pattern of the line's name
	allowedDiffs map[string]string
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

	// Privileges.
	{name: "tries", image: "plain", config: `args = ["try"]`, allowedDiffs: map[string]string{"try to write to it": "device files that a container creates do not work"}},
	{name: "tries-as-somebody", image: "named", config: `args = ["try"]`},
	{name: "read-only", image: "plain", config: "args = [\"try\"]\nreadonly_rootfs = true"},
	{name: "read-only-with-volumes", image: "keeps", config: "args = [\"list\", \"/data\", \"/empty\", \"/made\"]\nreadonly_rootfs = true"},
	{name: "capabilities", image: "plain", config: "cap_add = [\"net_raw\", \"CAP_SYS_NICE\"]\ncap_drop = [\"chown\"]"},
	{name: "no-capabilities", image: "named", config: "cap_drop = [\"all\"]\nsecurity_opt = [\"no-new-privileges\"]"},
	{name: "unconfined", image: "plain", config: `security_opt = ["seccomp=unconfined"]`},

	// Limits, mounts, devices and networks.
	{name: "limits", image: "plain", config: "pids_limit = 50\nshm_size = 1000000\noom_score_adj = 300\nulimit {\n  nofile = \"1000:2000\"\n  core = \"0\"\n  nproc = \"4000\"\n}\ncpu_hard_limit = true\nmemory_hard_limit = 64"},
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
	{name: "no-network", image: "plain", config: `network_mode = "none"`},
	{name: "network-of-the-group", image: "plain", group: "network {\n  mode = \"bridge\"\n  hostname = \"shared\"\n  port \"http\" {\n    to = 80\n  }\n}", allowedDiffs: map[string]string{"env *_http": "each node has its own ports and addresses"}},
	{name: "port", image: "plain", config: `ports = ["http"]`, group: "network {\n  port \"http\" {\n    to = 80\n  }\n}", allowedDiffs: map[string]string{"env *_http": "each node has its own ports and addresses"}},
}
