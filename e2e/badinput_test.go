package e2e

import (
	"crypto/rand"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"
)

const trueJob = `job "a" {
  group "g" {
    task "t" {
      driver = "raw_exec"
      config { command = "/bin/true" }
    }
  }
}
`

// badCommandLineCases run against a working agent.
var badCommandLineCases = []errorCase{
	{"unknown command", "jbo", "", "", 1, "unknown command \"jbo\" for `cluster`: did you mean `cluster job`? See `cluster -h`"},
	{"unknown verb", "job rnu", "", "", 1, "unknown command \"rnu\" for `cluster job`: did you mean `cluster job run`? See `cluster job -h`"},
	{"unknown flag", "job run -vra x", "", "", 1, "unknown flag -vra for `cluster job run`: did you mean -var? See `cluster job run -h`"},
	{"flag without value", "job run in -var", "", "", 1, "read flag -var of `cluster job run`: a value is required: -var=VALUE"},
	{"wrong value of a flag", "job run -check-index x in", trueJob, "", 1, `read flag -check-index "x": expected a number, the job's modify index`},
	{"wrong variable", "job run -var x in", trueJob, "", 1, `read flag -var "x": expected NAME=VALUE`},
	{"argument missing", "job run", "", "", 1, "missing argument for `cluster job run`: usage is `cluster job run FILE|URL|-`"},
	{"too many arguments", "node status a b", "", "", 1, "too many arguments for `cluster node status`, starting at \"b\": usage is `cluster node status [ID|NAME]`"},
	{"unknown job", "job status nope", "", "", 1, `find job "nope": no match for that ID or prefix`},
	{"wrong ID", "alloc status nope", "", "", 1, "find allocation \"nope\": expected an ID or ID prefix in hexadecimal digits: `cluster job allocs JOB` lists a job's allocations"},
	{"unknown ID", "alloc status 00ff00ff", "", "", 1, `find allocation "00ff00ff": no match for that ID or prefix`},
	{"no agent", "node status -address http://127.0.0.1:1", "", "", 1, "cannot reach an agent at http://127.0.0.1:1: start one with `cluster agent -dev`, or set CLUSTER_ADDR"},
	{"no socket", "node status -address unix://<dir>/no.sock", "", "", 1, "cannot reach an agent at unix://<dir>/no.sock: start one with `cluster agent -dev`, or set CLUSTER_ADDR"},
	{"unknown region", "job status -region mars", "", "", 1, `No path to region "mars": the only region is "global"`},
	{"unknown namespace", "job run -namespace mars in", trueJob, "", 1, "job \"a\" is in nonexistent namespace \"mars\": create it with `cluster namespace apply mars`"},
	{"stale check index", "job run -check-index 7 in", trueJob, "", 1, "Enforcing job modify index 7: job does not exist; run `cluster job plan in` to compare with the current job"},
}

// badJobFileCases are submitted as jobs.
var badJobFileCases = []errorCase{
	{"unknown attribute", "job run in", strings.Replace(trueJob, "driver", "comand = \"x\"\n      driver", 1), "", 1,
		"in:4,7-13: Unsupported argument; An argument named \"comand\" is not expected here.\n     4 |       comand = \"x\""},
	{"wrong type", "job run in", strings.Replace(trueJob, "task", "count = \"many\"\n    task", 1), "", 1,
		"in:3,13-19: Unsuitable value type; Unsuitable value: a number is required\n     3 |     count = \"many\""},
	{"driver missing", "job run in", strings.Replace(trueJob, `driver = "raw_exec"`, "", 1), "", 1,
		"in:3,5-13: Missing task driver, such as driver = \"docker\"\n     3 |     task \"t\" {"},
	{"unsupported block", "job run in", strings.Replace(trueJob, "driver", "csi_plugin {\n        id   = \"x\"\n        type = \"node\"\n      }\n      driver", 1), "", 1,
		"in:4,7-17: the \"csi_plugin\" block is not supported yet: nodes mount NFS and SMB shares without plugins<any>\n     4 |       csi_plugin {<any>"},
	{"unsupported attribute", "job run in", strings.Replace(trueJob, "task", "network {\n        mode = \"cni/lan\"\n    }\n    task", 1), "", 1,
		"in:4,9-13: mode = \"cni/lan\" is not supported yet: <any>\n     4 |         mode = \"cni/lan\""},
	{"lists nested deeply", "job run in", "job \"a\" {\n  meta = " + strings.Repeat("[", 1e5) + "\n}\n", "", 1,
		"in:2,<n>-<n>: Nested too deeply; Brackets and blocks can be nested at most 100 levels deep.\n     2 | …[<any>"},
	{"blocks nested deeply", "job run in", strings.Repeat("group \"g\" {\n", 1e4), "", 1,
		"in:101,<n>-<n>: Nested too deeply; Brackets and blocks can be nested at most 100 levels deep.\n   101 | group \"g\" {"},
	{"templates nested deeply", "job run in", "job \"a\" {\n  name = \"" + strings.Repeat(`${"`, 1e4) + "\n", "", 1,
		"in:2,<n>-<n>: Nested too deeply; Brackets and blocks can be nested at most 100 levels deep.\n     2 | …<any>"},
	{"over 1 MB", "job run in", trueJob + "# " + strings.Repeat("x", 1<<20), "", 1,
		"read in: size exceeds the limit of 1 MB; fetch large files with an artifact block instead of embedding them in the job"},
	{"endless", "job run /dev/zero", "", "", 1,
		"read /dev/zero: size exceeds the limit of 1 MB; fetch large files with an artifact block instead of embedding them in the job"},
	{"name of a million characters", "job run in", strings.Replace(trueJob, `"a"`, `"`+strings.Repeat("n", 1e6)+`"`, 1), "", 1,
		"in:1,1-1000007: The job ID \"nnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnn\"… is 1000000 bytes long, the limit is 128\n     1 | job \"nnn<any>"},
	{"two jobs", "job run in", trueJob + strings.Replace(trueJob, `"a"`, `"b"`, 1), "", 1,
		"in:9,1-8: Duplicate job block; Only one block of type \"job\" is allowed. Previous definition was at in:1,1-8.\n     9 | job \"b\" {"},
	{"empty", "job run in", "\n", "", 1, "in:<n>,1-1: Missing job block; A \"job\" block is required: job \"name\" { … }."},
	{"end missing", "job run in", "job \"a\" {\n  group \"g\" {\n", "", 1,
		"in:2,13-14: Unclosed configuration block; The block that starts here has no closing brace.\n     2 |   group \"g\" {"},
	{"a program", "job run in", "\x7fELF\x02\x01\x01\x00\x00", "", 1,
		"in:1,8-8: Not a text file; A job file must be UTF-8 text, but contains a NUL byte here.\n     1 | \uFFFDELF\uFFFD\uFFFD\uFFFD\uFFFD\uFFFD"},
	{"another encoding", "job run in", "job \"caf\xe9\" {}", "", 1,
		"in:1,9-9: byte 0xe9 is not valid UTF-8: <any>save it as UTF-8\n     1 | job \"caf\uFFFD\" {}"},
	{"a variable without value", "job run in", "variable \"x\" {}\n" + strings.Replace(trueJob, `"/bin/true"`, "var.x", 1), "", 1, "in:<any>Unset variable \"x\"<any>"},
	{"missing file", "job run nope.hcl", "", "", 1, "read job file: open nope.hcl: no such file or directory"},
	{"directory", "job run <dir>", "", "", 1, "read job file: read <dir>: is a directory"},
	{"nothing on standard input", "job run -", "", "", 1, "<stdin>:1,1-1: Missing job block; A \"job\" block is required: job \"name\" { … }."},
	{"no JSON", "job run -json -", "", "hello", 1, "parse job as JSON: line 1: invalid character 'h' looking for beginning of value"},
	{"empty JSON", "job run -json -", "", "", 1, "parse job as JSON: empty input; expected one object"},
	{"JSON of wrong types", "job run -json -", "", `{"Job": {"ID": 5}}`, 1, "invalid job: 1 problem:\n * id: expected a string, got the number 5"},
	{"deep JSON", "job run -json -", "", `{"Job": {"Meta": ` + strings.Repeat("[", 1e5), 1, "parse job as JSON: line 1: <any>"},
	{"unknown option of a driver", "job run in", strings.Replace(trueJob, "command", "comand", 1), "", 1,
		"<any>in:5,<any>: unknown option \"comand\" (did you mean \"command\"?); driver raw_exec would not start the task<any>invalid job: 2 problems:<any>"},
	{"option of the wrong type", "job run in", strings.Replace(trueJob, `"/bin/true"`, "[1]", 1), "", 1,
		"<any>in:5,<any>: option \"command\" must be a string, not a list; driver raw_exec would not start the task<any>invalid job: 1 problem:<any>"},
	{"no signal", "job run in", strings.Replace(trueJob, "driver", "kill_signal = \"SIGTREM\"\n      driver", 1), "", 1,
		"<any>in:4,<any>: unknown signal \"SIGTREM\"; did you mean \"SIGTERM\"?<any>invalid job: 1 problem:<any>"},
	{"validate reports the same", "job validate in", trueJob + "}", "", 1, "in:9,1-2: Closing brace without a block; There is an extra closing brace here or earlier.\n     9 | }"},
}

// s390xHeader is the ELF header of an s390x binary.
var s390xHeader = "\x7fELF\x02\x02\x01" + strings.Repeat("\x00", 9) + "\x00\x02\x00\x16\x00\x00\x00\x01" + strings.Repeat("\x00", 40)

// badTaskCases must exit with status 2 and print the wanted line.
var badTaskCases = []struct{ name, config, more, want string }{
	{"missing command", `command = "/no/such"`, "", `Driver Failure: config of task "t": option "command" is "/no/such": no such file`},
	{"command that is not in PATH", `command = "nosuchprogram"`, "", `Driver Failure: config of task "t": option "command" is "nosuchprogram": not found in the task's local directory or in PATH (<any>)`},
	{"command that is not executable", `command = "/etc/passwd"`, "", `Driver Failure: config of task "t": option "command" is "/etc/passwd": /etc/passwd is not executable`},
	{"command that is a directory", `command = "/tmp"`, "", `Driver Failure: config of task "t": option "command" is "/tmp": /tmp is a directory`},
	{"script without its interpreter", `command = "<dir>/script"`, "", `Driver Failure: start task "t": run "<dir>/script": its interpreter "/no/such/interpreter" is not installed on this host: install it`},
	{"binary for another architecture", `command = "<dir>/foreign"`, "", `Driver Failure: start task "t": run "<dir>/foreign": it is built for s390x, but this host is <any>: use the build for <any>, or constrain the task to nodes where ${attr.cpu.arch} is s390x`},
	{"no program", `command = "<dir>/noprogram"`, "", `Driver Failure: start task "t": run "<dir>/noprogram": not a valid executable for this host; a script needs a shebang line such as #!/bin/sh`},
	{"missing working directory", "command = \"/bin/true\"\n work_dir = \"/no/dir\"", "", `Driver Failure: config of task "t": option "work_dir" is "/no/dir", which is not a directory on this node`},
	{"user that does not exist", `command = "/bin/true"`, `user = "nosuchuser"`, `Driver Failure: start task "t": look up user "nosuchuser": no such user on this host`},
	{"command that fails", "command = \"/bin/sh\"\n args = [\"-c\", \"exit 7\"]", "", `Terminated: Exit Code: 7`},
}

// TestBadInput checks the complete error output for common user mistakes.
func TestBadInput(t *testing.T) {
	endToEnd(t)
	w := tempEnv(t)
	w.startAgent(t)
	for _, rows := range [][]errorCase{badCommandLineCases, badJobFileCases} {
		for _, m := range rows {
			t.Run(m.name, func(t *testing.T) { w.runErrorCase(t, m) })
		}
	}
	w.checkAgentAlive(t)
	if out, _, _ := w.runWithStdin("", "job", "status"); strings.Contains(out, "service") {
		t.Errorf("an invalid job was registered:\n%s", out)
	}
}

// TestTaskStartErrors runs jobs that cannot work, all at once.
func TestTaskStartErrors(t *testing.T) {
	endToEnd(t)
	w := tempEnv(t)
	w.startAgent(t)
	for name, text := range map[string]string{"script": "#!/no/such/interpreter\n", "noprogram": "\x00\x01\x02", "foreign": s390xHeader} {
		w.writeFile(t, name, text)
		if err := os.Chmod(filepath.Join(w.dir, name), 0o755); err != nil {
			t.Fatal(err)
		}
	}
	type ending struct {
		out, stderr string
		status      int
	}
	endings := make([]ending, len(badTaskCases))
	var running sync.WaitGroup // not parallel subtests, which would wait for a free slot
	for i, row := range badTaskCases {
		text := strings.ReplaceAll(jobFile("batch", row.config, row.more), "<dir>", w.dir)
		text = strings.Replace(text, `job "a"`, fmt.Sprintf(`job "task-%d"`, i), 1)
		text = strings.Replace(text, "    restart", "    reschedule {\n attempts = 0\n unlimited = false\n}\n    restart", 1)
		running.Go(func() {
			e := &endings[i]
			e.out, e.stderr, e.status = w.runWithStdin(text, "job", "run", "-")
		})
	}
	running.Wait()
	for i, row := range badTaskCases {
		t.Run(row.name, func(t *testing.T) {
			e, found := endings[i], false
			for line := range strings.Lines(e.out) {
				found = found || w.matches(strings.TrimSpace(line), "<any>"+row.want)
			}
			if e.status != 2 || !found {
				t.Errorf("exit status %d with the output\n%s%s\nwant\n%s", e.status, e.out, e.stderr, row.want)
			}
		})
	}
	w.checkAgentAlive(t)
}

// badStartCases are agents that must not start. The file "ok" is a valid configuration.
var badStartCases = []errorCase{
	{"no cluster yet", "agent -data-dir new -config ok", "", "", 1, "open data directory <dir>/new: this node does not belong to a cluster yet: start the first node with -bootstrap, and other nodes with -join and a join token (cluster join-token)"},
	{"unknown flag", "agent -data-dri x", "", "", 1, "unknown flag -data-dri for `cluster agent`: did you mean -data-dir? See `cluster agent -h`"},
	{"argument", "agent -dev x", "", "", 1, "too many arguments for `cluster agent`, starting at \"x\": usage is `cluster agent`"},
	{"wrong level", "agent -dev -log-level loud", "", "", 1, `check configuration: log_level is "loud": expected DEBUG, INFO, WARN or ERROR`},
	{"wrong metadata", "agent -dev -meta x", "", "", 1, `read flag -meta "x": expected KEY=VALUE`},
	{"wrong address", "agent -dev -bind host", "", "", 1, `check configuration: bind_addr is "host": expected an IP address such as 192.0.2.7, without a port`},
	{"address of another host", "agent -dev -config ok -bind 192.0.2.7", "", "", 1, "listen for RPC on 192.0.2.7:0: this host does not have that address: choose a local address with -bind or `addresses { rpc = … }`"},
	{"HTTP port in use", "agent -dev -config ok -config in", "ports {\n  http = <port>\n}", "", 1, "listen for HTTP on 127.0.0.1:<n>: the port is in use: stop the process that uses it, or choose another port with `ports { http = … }`"},
	{"RPC port in use", "agent -dev -config ok -config in", "ports {\n  rpc = <port>\n}", "", 1, "listen for RPC on 127.0.0.1:<n>: the port is in use: stop the process that uses it, or choose another port with `ports { rpc = … }`"},
	{"missing configuration", "agent -dev -config nope", "", "", 1, "read configuration: stat nope: no such file or directory"},
	{"unknown key", "agent -dev -config in", "\nbind_adr = \"x\"\n", "", 1, `read configuration: in:2: unknown key "bind_adr": did you mean "bind_addr"?`},
	{"unknown key in a block", "agent -dev -config in", "client {\n  node_clas = \"x\"\n}\n", "", 1, `read configuration: in:2: unknown key "node_clas" in client: did you mean "node_class"?`},
	{"wrong type", "agent -dev -config in", "ports {\n  http = \"a\"\n}\n", "", 1, `read configuration: in:2: ports.http is "a": expected an integer`},
	{"wrong port", "agent -dev -config in", "ports {\n  http = 70000\n}\n", "", 1, `check configuration: ports.http is 70000: expected a port between 1 and 65535, or 0 for any free one`},
	{"value for a block", "agent -dev -config in", "ports = 3\n", "", 1, `read configuration: in:1: ports is "3": expected a block`},
	{"unknown option of a driver", "agent -dev -config in", "\nplugin \"raw_exec\" {\n  config {\n    enabld = true\n  }\n}\n", "", 1,
		`check configuration: in:<n>: plugin "raw_exec": unknown option "enabld" (did you mean "enabled"?)`},
	{"client alone", "agent -data-dir x -config in", "client {\n  enabled = true\n}\n", "", 1,
		"open data directory <dir>/x: this node does not belong to a cluster yet: start the first node with -bootstrap, and other nodes with -join and a join token (cluster join-token)"},
	{"quote missing", "agent -dev -config in", "a = \"b", "", 1, "read configuration: in:1: the string has no closing quote"},
	{"brace missing", "agent -dev -config in", "client {\n", "", 1, "read configuration: in:2: unexpected end of file: a block has no closing brace"},
	{"a binary as configuration", "agent -dev -config in", "\x7fELF\x02\x01\x01\x00\x00", "", 1, "read configuration: in:1: <any>"},
	{"configuration nested deeply", "agent -dev -config in", strings.Repeat("a {", 1e4), "", 1, "read configuration: in:1: blocks are nested more than 32 levels deep"},
	{"configuration too large", "agent -dev -config in", strings.Repeat("#\n", 3<<20), "", 1, "read configuration: in is larger than 4 MB"},
	{"known but not supported", "config validate in", "vault {\n  enabled = true\n}\nlog_file = \"x\"\n", "", 0,
		"Warning: in:1: vault is not supported yet and has no effect\nWarning: in:4: log_file is not supported yet and has no effect"},
	{"data directory below a file", "agent -bootstrap -config ok -data-dir in/x", "x", "", 1, "create data directory: mkdir <dir>/in: not a directory: choose another with -data-dir"},
	{"data directory that cannot be created", "agent -bootstrap -config ok -data-dir /proc/x", "", "", 1, "create data directory: mkdir /proc/x: no such file or directory: choose another with -data-dir"},
}

// TestAgentStartErrors checks that an agent that cannot start prints an error and exits with status
// 1, without a stack trace or leftovers.
func TestAgentStartErrors(t *testing.T) {
	endToEnd(t)
	w := tempEnv(t)
	w.writeFile(t, "ok", agentConfig)
	taken, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer taken.Close()
	port := strconv.Itoa(taken.Addr().(*net.TCPAddr).Port)
	for _, m := range badStartCases {
		t.Run(m.name, func(t *testing.T) {
			m.file = strings.Replace(m.file, "<port>", port, 1)
			w.runErrorCase(t, m)
		})
	}
}

// corruptionCases are applied to the data directory of an agent that has run. The agent repairs
// other files by itself: see machines/damaged_files.txt.
var corruptionCases = []struct {
	name, file string
	damage     func(text []byte) []byte // nil removes the file
	want       string
}{
	{"newer format", "format", replaceWith("99\n"), "open data directory <dir>/one: it has format 99 and this binary supports format <n>: use the newer version that wrote it"},
	{"format damaged", "format", replaceWith("garbage"), `open data directory: <dir>/one/format contains "garbage", which is not a format version: run <any>cluster node repair -data-dir <dir>/one -yes<any>, or choose another directory with -data-dir`},
	{"log overwritten", "server/raft.db", replaceWith("garbage"), soleServerError("it has no valid header")},
	{"truncated log", "server/raft.db", func(text []byte) []byte { return text[:30000] },
		soleServerError("the file is truncated: it has 30000 of at least <n> bytes")},
	{"log empty", "server/raft.db", replaceWith(""), soleServerError("it is missing or empty, although this node was in a cluster")},
	{"log missing", "server/raft.db", nil, soleServerError("it is missing or empty, although this node was in a cluster")},
	{"log zeroed in the middle", "server/raft.db", func(text []byte) []byte { clear(text[2*os.Getpagesize():]); return text },
		soleServerError("page <n> is corrupt")},
	{"certificate damaged", "identity/node.crt", replaceWith("garbage"), lostIdentityError},
	{"key damaged", "identity/node.key", replaceWith("garbage"), lostIdentityError},
	{"authority damaged", "identity/ca.crt", replaceWith("garbage"), lostIdentityError},
}

const lostIdentityError = "repair data directory <dir>/one: the node's key or certificates are damaged or missing: " +
	"<any>`cluster node repair -data-dir <dir>/one -yes -snapshot FILE`<any>"

func soleServerError(cause string) string {
	return "repair data directory <dir>/one: the Raft log <dir>/one/server/raft.db is unusable: " + cause +
		": this node knows no other server: <any>`cluster node repair -data-dir <dir>/one -yes -snapshot FILE`<any>"
}

func replaceWith(text string) func([]byte) []byte { return func([]byte) []byte { return []byte(text) } }

// TestCorruptDataDir corrupts one file at a time. The agent names the file and the remedy, with or
// without -bootstrap. Restoring the file restores all state.
func TestCorruptDataDir(t *testing.T) {
	endToEnd(t)
	w := usedDataDir(t)
	// With the spare copy, the agent would repair its identity.
	if err := os.Remove(filepath.Join(w.dir, "one", "identity", "spare.json")); err != nil {
		t.Fatal(err)
	}
	for _, row := range corruptionCases {
		t.Run(row.name, func(t *testing.T) {
			file := filepath.Join(w.dir, "one", row.file)
			whole, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			if row.damage == nil {
				err = os.Remove(file)
			} else {
				err = os.WriteFile(file, row.damage(append([]byte{}, whole...)), 0o600)
			}
			if err != nil {
				t.Fatal(err)
			}
			for _, flags := range []string{"-bootstrap ", ""} {
				w.runErrorCase(t, errorCase{args: "agent " + flags + "-data-dir one -config .one.hcl", status: 1, wantStderr: row.want})
			}
			if err := os.WriteFile(file, whole, 0o600); err != nil {
				t.Fatal(err)
			}
		})
	}
	w.startAgent(t)
	if out, stderr, _ := w.runWithStdin("", "job", "status", "a"); !strings.Contains(out, "complete") && !strings.Contains(out, "dead") {
		t.Errorf("the job is lost:\n%s%s", out, stderr)
	}
	w.runErrorCase(t, errorCase{args: "agent -bootstrap -data-dir one -config .one.hcl", status: 1,
		wantStderr: "start supervisor: another agent (PID <n>) is using <dir>/one: stop it, or choose another data directory"})
}

// TestUnwritableDataDir puts the data directory on a full disk and on a read-only one.
func TestUnwritableDataDir(t *testing.T) {
	endToEnd(t)
	w := tempEnv(t)
	w.writeFile(t, "ok", agentConfig)
	full := w.mountTmpfs(t, "full", "size=16k")
	if _, err := fillDisk(full); err != nil {
		t.Fatal(err)
	}
	w.runErrorCase(t, errorCase{args: "agent -bootstrap -data-dir full/x -config ok", status: 1,
		wantStderr: "write data directory: <any>no space left on device: make it writable and free up disk space, or choose another with -data-dir"})
	readOnly := w.mountTmpfs(t, "ro", "size=16k")
	if err := syscall.Mount("", readOnly, "", syscall.MS_REMOUNT|syscall.MS_RDONLY, ""); err != nil {
		t.Fatal(err)
	}
	w.runErrorCase(t, errorCase{args: "agent -bootstrap -data-dir ro/x -config ok", status: 1,
		wantStderr: "create data directory: mkdir <dir>/ro/x: read-only file system: choose another with -data-dir"})
	w.runErrorCase(t, errorCase{args: "agent -bootstrap -data-dir ro -config ok", status: 1,
		wantStderr: "open data directory: chmod <dir>/ro: read-only file system: choose another with -data-dir"})
}

// fillDisk uses up all free space in dir and returns the file that holds it.
func fillDisk(dir string) (string, error) {
	file, err := os.Create(filepath.Join(dir, "fill"))
	if err != nil {
		return "", err
	}
	defer file.Close()
	_, _ = io.CopyN(file, zeros{}, 1<<30) // fails once the disk is full
	return file.Name(), nil
}

type zeros struct{}

func (zeros) Read(p []byte) (int, error) { clear(p); return len(p), nil }

// TestFullDisk fills the data directory's disk while a task writes logs. The task blocks, accepted
// writes are kept, and everything resumes once there is space.
func TestFullDisk(t *testing.T) {
	endToEnd(t)
	w := tempEnv(t)
	disk := w.mountTmpfs(t, "one", "size=8m")
	w.writeFile(t, "one.hcl", "client {\n  disk_total_mb = 2000\n}\n")
	w.startAgent(t)
	count := strings.Replace(jobFile("service", `command = "/bin/sh"
        args    = ["-c", "i=0; while :; do echo $i; i=$((i+1)); done"]`, "      logs {\n        max_files     = 2\n        max_file_size = 1\n      }\n"),
		`job "a"`, `job "count"`, 1)
	count = strings.Replace(count, "while :; do echo $i;", "while :; do echo $i; sleep 0.002;", 1)
	if out, stderr, status := w.runWithStdin(count, "job", "run", "-"); status != 0 {
		t.Fatal(out, stderr)
	}
	filler, err := fillDisk(disk)
	if err != nil {
		t.Fatal(err)
	}
	// The first write to fail can be this one, or an internal one after which there is no leader.
	refused := "<any>: <any>no space left on device: free some disk space and try again; committed data is safe"
	accepted := []string{"count"}
	err = w.wait("a refusal", func() bool { // the Raft log file has some preallocated space
		name := fmt.Sprintf("more-%d", len(accepted))
		text := strings.Replace(jobFile("batch", `command = "/bin/true"`, "      meta {\n        x = \""+strings.Repeat("x", 200_000)+"\"\n      }\n"), `job "a"`, `job "`+name+`"`, 1)
		_, stderr, status := w.runWithStdin(text, "job", "run", "-detach", "-")
		if status == 0 {
			accepted = append(accepted, name)
			return false
		}
		if !w.matches(strings.TrimSpace(errorText(stderr)), refused) && !strings.Contains(stderr, "No cluster leader") {
			t.Errorf("error = %s, want a full disk or no leader", stderr)
		}
		return strings.Contains(stderr, "no space left")
	})
	if err != nil {
		t.Error(err)
	}
	if err := os.Remove(filler); err != nil {
		t.Fatal(err)
	}
	for _, name := range accepted {
		err := w.wait(name+" to be there", func() bool { _, _, status := w.runWithStdin("", "job", "status", name); return status == 0 })
		if err != nil {
			t.Error(err)
		}
	}
	err = w.wait("another job", func() bool {
		_, _, status := w.runWithStdin(jobFile("batch", `command = "/bin/true"`, ""), "job", "run", "-")
		return status == 0
	})
	if err != nil {
		t.Error(err)
	}
	out, stderr, _ := w.runWithStdin("", "alloc", "logs", "-job", "count", "-tail", "1000")
	whole := out[:strings.LastIndexByte(out, '\n')+1] // a full disk can cut a line in half; the rest is written later
	if err := checkSequence(whole); err != nil {
		t.Errorf("the task's output: %v %s", err, stderr)
	}
}

// TestBadRequests sends malformed requests to the API.
func TestBadRequests(t *testing.T) {
	endToEnd(t)
	w := tempEnv(t)
	w.startAgent(t)
	base, err := w.httpAddress("one")
	if err != nil {
		t.Fatal(err)
	}
	if _, stderr, status := w.runWithStdin(jobFile("batch", `command = "/bin/true"`, ""), "job", "run", "-"); status != 0 {
		t.Fatal(stderr)
	}
	for _, row := range []struct {
		method, path, header, body string
		status                     int
		want                       string
	}{
		{"PUT", "/v1/jobs", "", "garbage", 400, "read job: invalid character 'g' looking for beginning of value"},
		{"PUT", "/v1/jobs", "", "", 400, "Request body is empty"},
		{"PUT", "/v1/jobs", "", "{}", 400, "Job must be specified"},
		{"PUT", "/v1/jobs", "", `{"Job": 5}`, 400, "parse job as JSON: expected an object, got the number 5"},
		{"PUT", "/v1/jobs", "", `{"Job": {"ID": 5}}`, 400, "invalid job: 1 problem:\n * id: expected a string, got the number 5"},
		{"PUT", "/v1/jobs", "", `{"Job": {"ID": "` + strings.Repeat("x", 1<<20) + `"}}`, 413, "read job: 1.0 MB exceeds the limit of 1 MB for a job's JSON, which includes the defaults of all groups and tasks; split the job, or fetch large files with an artifact block"},
		{"PUT", "/v1/jobs", "", strings.Repeat(" ", 5<<20), 413, "read job: 5.0 MB exceeds the limit of 4 MB"},
		{"PUT", "/v1/jobs", "", `{"Job": ` + strings.Repeat("[", 1e5) + strings.Repeat("]", 1e5) + "}", 400, "read job: <any>exceeded max depth"},
		{"PUT", "/v1/jobs?region=mars", "", `{"Job": {"ID": "a"}}`, 400, `No path to region "mars": the only region is "global"`},
		{"PUT", "/v1/var/x?namespace=mars", "", `{"Items": {"a": "b"}}`, 404, `nonexistent namespace "mars": create it first, or choose another with -namespace`},
		{"GET", "/v1/jobs?index=x", "", "", 400, "Invalid index"},
		{"GET", "/v1/jobs?index=-1", "", "", 400, "Invalid index"},
		{"GET", "/v1/jobs?index=1&wait=x", "", "", 400, "Invalid wait time"},
		{"GET", "/v1/jobs?index=1&wait=-5s", "", "", 400, "Invalid wait time"},
		{"GET", "/v1/jobs?per_page=x", "", "", 400, `Invalid per_page: expected a number, got "x"`},
		{"GET", "/v1/jobs?next_token=%00", "", "", 400, `read next_token "\x00": use the X-Nomad-NextToken of the previous page`},
		{"GET", "/v1/jobs?filter=((", "", "", 400, "failed to read filter expression: <any>"},
		{"GET", "/v1/jobs?stale=x", "", "", 400, "Expect `true` or `false` for \"stale\" query string parameter, got \"x\""},
		{"DELETE", "/v1/jobs", "", "", 405, "Invalid method"},
		{"GET", "/v1/job/nope", "", "", 404, "job not found"},
		{"GET", "/v1/allocation/nope", "", "", 404, "alloc not found"},
		{"GET", "/v1/client/fs/cat/nope?path=../../../etc/passwd", "", "", 404, `Unknown allocation "nope"`},
		{"GET", "/v1/jobs", "Host: evil.example", "", 403, `host "evil.example" is not allowed: without TLS, this address only serves localhost and 127.0.0.1`},
		{"GET", "/v1/jobs", "Origin: http://evil.example", "", 403, `origin "http://evil.example" is not allowed: cross-origin requests may not use this API`},
		{"PUT", "/v1/jobs", "Origin: null", "{}", 403, `origin "null" is not allowed: cross-origin requests may not use this API`},
	} {
		t.Run(row.method+" "+truncate(row.path+" "+row.header+" "+row.body, 60), func(t *testing.T) {
			request, err := http.NewRequestWithContext(t.Context(), row.method, base+row.path, strings.NewReader(row.body))
			if err != nil {
				t.Fatal(err)
			}
			if name, value, ok := strings.Cut(row.header, ": "); ok && name == "Host" {
				request.Host = value
			} else if ok {
				request.Header.Set(name, value)
			}
			response, err := http.DefaultClient.Do(request)
			if err != nil {
				t.Fatal(err)
			}
			defer response.Body.Close()
			text, err := io.ReadAll(response.Body)
			if err != nil {
				t.Fatal(err)
			}
			if response.StatusCode != row.status || !w.matches(strings.TrimSpace(string(text)), row.want) {
				t.Errorf("response = %d %s\nwant %d %s", response.StatusCode, text, row.status, row.want)
			}
		})
	}
	w.checkAgentAlive(t)
}

func truncate(text string, limit int) string { return text[:min(len(text), limit)] }

// TestGarbageOnPorts sends invalid data to every port. The agent must survive and stay responsive.
func TestGarbageOnPorts(t *testing.T) {
	endToEnd(t)
	w := tempEnv(t)
	w.startAgent(t)
	base, err := w.httpAddress("one")
	if err != nil {
		t.Fatal(err)
	}
	out, stderr, _ := w.runWithStdin("", "server", "members", "-json")
	var list struct{ Members []struct{ Port int } }
	if err := json.Unmarshal([]byte(out), &list); err != nil || len(list.Members) != 1 {
		t.Fatalf("%v: %s%s", err, out, stderr)
	}
	noise := make([]byte, 10_000)
	rand.Read(noise)
	const beginning = "PUT /v1/jobs HTTP/1.1\r\nHost: localhost\r\n"
	for _, port := range []struct{ network, address string }{
		{"tcp", strings.TrimPrefix(base, "http://")}, {"unix", w.socket("one")}, {"tcp", fmt.Sprintf("127.0.0.1:%d", list.Members[0].Port)},
	} {
		http := port.network == "unix" || port.address == strings.TrimPrefix(base, "http://")
		for _, row := range []struct{ name, text, want string }{
			{"noise", string(noise) + "\r\n\r\n", "HTTP/1.1 400 Bad Request<any>"},
			{"half of a TLS handshake", "\x16\x03\x01\x00\xc8\x01\x00\x00\xc4\x03\x03 half", ""},
			{"huge header", beginning + "X: " + strings.Repeat("a", 2<<20) + "\r\n\r\n", "HTTP/1.1 431 Request Header Fields Too Large<any>"},
			{"no host", "GET /v1/jobs HTTP/1.1\r\n\r\n", "HTTP/1.1 400 Bad Request: missing required Host header<any>"},
			{"negative length", beginning + "Content-Length: -5\r\n\r\n", "HTTP/1.1 400 Bad Request<any>"},
			{"wrong chunks", beginning + "Transfer-Encoding: chunked\r\n\r\nZZZ\r\n", "HTTP/1.1 400 Bad Request<any>"},
			{"another protocol", "SSH-2.0-OpenSSH_9.6\r\n\r\n", "HTTP/1.1 400 Bad Request<any>"},
			{"a body that never comes", beginning + "Content-Length: 1000\r\n\r\n{", ""},
			{"a header that never ends", beginning + "X: ", ""},
		} {
			t.Run(port.network+" "+row.name, func(t *testing.T) {
				within := time.Second // for input that gets no response
				if http && row.want != "" {
					within = waitTimeout
				}
				response, err := sendRaw(port.network, port.address, row.text, within)
				if err != nil {
					t.Fatal(err)
				}
				// A connection that is reset during a write loses the response.
				if http && row.name != "huge header" && !w.matches(response, row.want) {
					t.Errorf("response = %q, want %q", response, row.want)
				}
				if !http && strings.HasPrefix(response, "HTTP") {
					t.Errorf("the RPC port responded with %q without a client certificate", response)
				}
			})
		}
		var slow []net.Conn // many requests that never finish
		for range 200 {
			conn, err := net.DialTimeout(port.network, port.address, 5*time.Second)
			if err != nil {
				t.Fatal(err)
			}
			slow = append(slow, conn)
			_, _ = io.WriteString(conn, "GET / HT") // the agent may refuse it
		}
		w.checkAgentAlive(t)
		for _, conn := range slow {
			conn.Close()
		}
	}
	w.checkAgentAlive(t)
}

// dockerJob needs a Docker engine.
const dockerJob = `job "web" {
  type = "batch"
  group "g" {
    task "t" {
      driver = "docker"
      config {
        image = "nope.example/nope:1"
      }
    }
  }
}
`

// TestBrokenDockerEngine uses engines that hang, return garbage or do not exist. The agent starts,
// runs other tasks, and reports what is wrong with the engine.
func TestBrokenDockerEngine(t *testing.T) {
	endToEnd(t)
	released := make(chan struct{})
	t.Cleanup(func() { close(released) }) // runs after the parallel subtests
	for _, row := range []struct {
		name   string
		answer http.HandlerFunc // nil: there is no engine
		want   string
	}{
		{"hangs", func(_ http.ResponseWriter, r *http.Request) {
			select {
			case <-r.Context().Done():
			case <-released:
			}
		}, "the Docker Engine is unavailable: unix://<dir>/docker.sock did not respond within <n>s; check whether dockerd is hung"},
		{"speaks nonsense", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "<html>hello") }, "Error reading remote info: invalid character '<' looking for beginning of value"},
		{"fails", func(w http.ResponseWriter, _ *http.Request) { http.Error(w, "out of order", 500) }, "Error response from daemon: out of order"},
		{"is away", nil, "the Docker Engine is unavailable: not found at unix://<dir>/docker.sock; is Docker installed and dockerd running? " +
			`An agent that runs as root does not need Docker: set engine = "built-in" in the docker plugin config`},
	} {
		t.Run(row.name, func(t *testing.T) {
			t.Parallel()
			w := tempEnv(t)
			e := &fakeEngine{path: filepath.Join(w.dir, "docker.sock")}
			if row.answer != nil {
				e = newFakeEngine(t, w, row.answer)
			}
			w.writeFile(t, "one.hcl", e.agentConfig())
			w.startAgent(t)
			if _, stderr, status := w.runWithStdin(jobFile("batch", `command = "/bin/true"`, ""), "job", "run", "-"); status != 0 {
				t.Errorf("a raw_exec job failed too: %s", stderr)
			}
			out, stderr, status := w.runWithStdin(dockerJob, "job", "run", "-")
			if status != 2 || !strings.Contains(out, `Constraint "missing drivers": 1 node excluded by filter`) {
				t.Errorf("exit status %d, want 2 and \"missing drivers\" in:\n%s%s", status, out, stderr)
			}
			output := ""
			err := w.wait("a report of the broken engine", func() bool {
				nodes, _, _ := w.runWithStdin("", "operator", "api", "/v1/nodes")
				var list []struct {
					Drivers map[string]struct{ HealthDescription string }
				}
				if json.Unmarshal([]byte(nodes), &list) != nil || len(list) != 1 {
					return false
				}
				output = list[0].Drivers["docker"].HealthDescription
				return output != "" && w.matches(output, row.want)
			})
			if err != nil {
				t.Errorf("%v; node status: %q", err, output)
			}
			w.checkAgentAlive(t)
		})
	}
}

// TestMissingImage runs an image that no registry has, on an engine that then disappears.
func TestMissingImage(t *testing.T) {
	endToEnd(t)
	w := tempEnv(t)
	e := newFakeEngine(t, w, func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Api-Version", "1.44")
		w.Header().Set("Content-Type", "application/json")
		switch path := r.URL.Path; {
		case strings.HasSuffix(path, "/containers/json"):
			fmt.Fprint(w, "[]")
		case strings.HasSuffix(path, "/images/create"):
			w.WriteHeader(http.StatusNotFound)
			fmt.Fprint(w, `{"message": "manifest for nope.example/nope:1 not found"}`)
		case strings.Contains(path, "/images/"), strings.Contains(path, "/containers/"):
			w.WriteHeader(http.StatusNotFound)
			fmt.Fprint(w, `{"message": "no such thing"}`)
		case strings.HasSuffix(path, "/info"):
			fmt.Fprint(w, `{"OSType": "linux", "ServerVersion": "28.0.0"}`)
		default:
			fmt.Fprint(w, "{}")
		}
	})
	w.writeFile(t, "one.hcl", e.agentConfig())
	w.startAgent(t)
	message := `Driver Failure: start task "t": pull image "nope.example/nope:1": registry nope.example has no such image or tag for this platform: correct option "image" or push it: Error response from daemon: manifest for nope.example/nope:1 not found<any>`
	out, stderr, status := w.runWithStdin(strings.Replace(dockerJob, "    task", "    reschedule {\n      attempts  = 0\n      unlimited = false\n    }\n    restart {\n      attempts = 0\n      mode     = \"fail\"\n    }\n    task", 1), "job", "run", "-")
	if status != 2 || !w.matches(out, "<any>"+message) {
		t.Errorf("exit status %d with the output\n%s%s\nwant\n%s", status, out, stderr, message)
	}
	e.server.Close()
	os.Remove(e.path)
	away := func() bool {
		out, _, _ := w.runWithStdin("", "operator", "api", "/v1/nodes")
		return strings.Contains(out, "the Docker Engine is unavailable: not found at unix://"+e.path)
	}
	if err := w.wait("the node to report that its engine is down", away); err != nil { // the driver checks every 30 s
		t.Error(err)
	}
	w.checkAgentAlive(t)
}
