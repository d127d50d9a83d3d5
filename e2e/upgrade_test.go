package e2e

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"sync"
	"syscall"

	"github.com/rogpeppe/go-internal/testscript"
)

// variants are the other builds and programs of this tree. Each is linked once, when a script first needs
// it. That takes seconds of CPU, so add a variant only if no existing one will do.
var variants = map[string]func() (path string, err error){
	"9.9.9":      linkOnce("newer", ""),
	"clock-skew": linkOnce("clock-skew", "-X github.com/cluster/cluster/server.skew=17520h"),
	"browser-tests": sync.OnceValues(func() (string, error) {
		path := filepath.Join(binaries.dir, "browser-tests")
		_, err := runInRepository("go", "test", "-C", "e2e/browser", "-vet=off", "-ldflags=-s -w", "-c", "-o", path)
		return path, err
	}),
	"mapwriter": sync.OnceValues(func() (string, error) {
		path := filepath.Join(binaries.dir, "mapwriter")
		_, err := runInRepository("env", "CGO_ENABLED=0", "go", "build", "-buildvcs=false", "-o", path, "./e2e/internal/cmd/mapwriter")
		return path, err
	}),
}

// linkOnce returns a function that builds this tree as version 9.9.9, with further linker flags.
func linkOnce(name, ldflags string) func() (string, error) {
	return sync.OnceValues(func() (string, error) {
		path := filepath.Join(binaries.dir, name)
		_, err := runInRepository("go", "build", "-buildvcs=false",
			"-ldflags", "-s -w -X main.version=9.9.9 "+ldflags, "-o", path, "./cmd/cluster")
		return path, err
	})
}

// cmdBuild copies a variant of this tree, or the binary of a release, to a file.
func cmdBuild(ts *testscript.TestScript, neg bool, args []string) {
	usage(ts, !neg && len(args) == 2, "build FILE 9.9.9|clock-skew|browser-tests|mapwriter|RELEASE")
	binary, isVariant := variants[args[1]]
	if !isVariant {
		binary = release(args[1]).binary
	}
	path, err := binary()
	ts.Check(err)
	if out, err := copyFile(path, ts.MkAbs(args[0])); err != nil {
		ts.Fatalf("copy version %s: %v: %s", args[1], err, out)
	}
}

// cmdProgram copies the binary to a file, and uses that for all later agents and commands.
func cmdProgram(ts *testscript.TestScript, neg bool, args []string) {
	usage(ts, !neg && len(args) == 1, "program FILE")
	w := testEnvOf(ts)
	own := ts.MkAbs(args[0])
	if out, err := exec.Command("cp", w.cluster, own).CombinedOutput(); err != nil {
		ts.Fatalf("copy binary: %v: %s", err, out)
	}
	w.cluster = own
}

// cmdSighup tells a supervisor to upgrade.
func cmdSighup(ts *testscript.TestScript, neg bool, args []string) {
	usage(ts, !neg && len(args) == 1, "sighup NAME")
	supervisor := testEnvOf(ts).agents[args[0]]
	if supervisor == nil {
		ts.Fatalf("unknown agent %s", args[0])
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
