package e2e

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"syscall"

	"github.com/rogpeppe/go-internal/testscript"
)

// builds caches the binaries that scripts request, because linking one takes seconds of CPU.
var builds struct {
	mu     sync.Mutex
	byName map[string]func() (path string, err error) // by version and commit
}

// cmdBuild builds the binary with another version number, optionally from an older commit.
func cmdBuild(ts *testscript.TestScript, neg bool, args []string) {
	usage(ts, !neg && (len(args) == 2 || len(args) == 3), "build FILE VERSION [COMMIT]")
	version, commit := args[1], strings.Join(args[2:], "")
	builds.mu.Lock()
	name := version + "@" + commit
	if builds.byName == nil {
		builds.byName = map[string]func() (string, error){}
	}
	if builds.byName[name] == nil {
		builds.byName[name] = sync.OnceValues(func() (string, error) { return buildVersion(version, commit) })
	}
	built := builds.byName[name]
	builds.mu.Unlock()
	path, err := built()
	ts.Check(err)
	if out, err := exec.Command("cp", path, ts.MkAbs(args[0])).CombinedOutput(); err != nil {
		ts.Fatalf("copy version %s: %v: %s", version, err, out)
	}
}

// buildVersion builds the binary into a new directory.
func buildVersion(version, commit string) (string, error) {
	dir, err := os.MkdirTemp(binaries.dir, "version")
	if err != nil {
		return "", err
	}
	path := filepath.Join(dir, "cluster")
	build := exec.Command("go", "build", "-buildvcs=false", "-ldflags", "-s -w -X main.version="+version, "-o", path, "./cmd/cluster")
	build.Dir, build.Env = "..", append(os.Environ(), "CGO_ENABLED=0")
	if commit != "" {
		build.Dir = filepath.Join(dir, "source")
		if err := os.Mkdir(build.Dir, 0o755); err != nil {
			return "", err
		}
		unpack := exec.Command("sh", "-c", `git archive --format=tar "$1" | tar x -C "$2"`, "sh", commit, build.Dir)
		unpack.Dir = ".." // archive the whole tree
		if out, err := unpack.CombinedOutput(); err != nil || !exists(filepath.Join(build.Dir, "go.mod")) {
			return "", fmt.Errorf("unpack the source of %s: %v\n%s", commit, err, out)
		}
	}
	if out, err := build.CombinedOutput(); err != nil {
		return "", fmt.Errorf("build version %s: %w\n%s", version, err, out)
	}
	return path, nil
}

// cmdProgram copies the binary to a file, and uses that for all later agents and commands.
func cmdProgram(ts *testscript.TestScript, neg bool, args []string) {
	usage(ts, !neg && len(args) == 1, "program FILE")
	w := testEnvOf(ts)
	own := ts.MkAbs(args[0])
	if out, err := exec.Command("cp", w.cluster, own).CombinedOutput(); err != nil {
		ts.Fatalf("copy program: %v: %s", err, out)
	}
	w.cluster = own
}

// cmdSighup tells a supervisor to upgrade.
func cmdSighup(ts *testscript.TestScript, neg bool, args []string) {
	usage(ts, !neg && len(args) == 1, "sighup NAME")
	supervisor := testEnvOf(ts).agents[args[0]]
	if supervisor == nil {
		ts.Fatalf("there is no agent %s", args[0])
	}
	ts.Check(supervisor.Process.Signal(syscall.SIGHUP))
}

// cmdLogged waits until an agent's log matches a pattern.
func cmdLogged(ts *testscript.TestScript, neg bool, args []string) {
	usage(ts, !neg && len(args) == 2, "logged NAME REGEXP")
	pattern, err := regexp.Compile("(?m)" + args[1])
	ts.Check(err)
	w := testEnvOf(ts)
	ts.Check(w.wait(fmt.Sprintf("%q in the log of %s", args[1], args[0]), func() bool {
		text, _ := os.ReadFile(w.logPath(args[0]))
		return pattern.Match(text)
	}))
}
