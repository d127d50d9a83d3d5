//go:build linux

// This file implements the script commands that doc.go lists.

package hosts

import (
	"archive/tar"
	"bytes"
	"errors"
	"fmt"
	"os"
	"regexp"
	"time"

	"github.com/rogpeppe/go-internal/testscript"

	"github.com/cluster/cluster/e2e/internal/vm"
)

const (
	waitTimeout  = 10 * time.Minute
	pollInterval = 2 * time.Second // polling competes with the product for the guest's only CPU
)

type scriptCommand = func(ts *testscript.TestScript, neg bool, args []string)

var scriptCommands = map[string]scriptCommand{
	"run":        cmdRun,
	"eventually": cmdEventually,
	"reboot":     powerCommand((*vm.Host).Reboot),
	"boot":       powerCommand((*vm.Host).Boot),
	"power-cut":  powerCommand(func(h *vm.Host) error { h.PowerCut(); return nil }),
}

// hostKey is the key of a script's *vm.Host.
type hostKey struct{}

func hostOf(ts *testscript.TestScript) *vm.Host { return ts.Value(hostKey{}).(*vm.Host) }

func cmdRun(ts *testscript.TestScript, neg bool, args []string) {
	if len(args) == 0 {
		ts.Fatalf("usage: [!] run COMMAND…")
	}
	stdout, stderr, err := hostOf(ts).Run(nil, args...)
	fmt.Fprint(ts.Stdout(), stdout)
	fmt.Fprint(ts.Stderr(), stderr)
	if neg && errors.Is(err, vm.ErrCommandFailed) {
		return
	}
	ts.Check(err)
	if neg {
		ts.Fatalf("unexpected command success")
	}
}

func cmdEventually(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) < 2 {
		ts.Fatalf("usage: eventually REGEXP COMMAND…")
	}
	pattern, err := regexp.Compile("(?m)" + args[0])
	ts.Check(err)
	deadline := time.Now().Add(waitTimeout)
	for {
		stdout, stderr, err := hostOf(ts).Run(nil, args[1:]...)
		if !errors.Is(err, vm.ErrCommandFailed) {
			ts.Check(err)
		}
		if pattern.MatchString(stdout) {
			fmt.Fprint(ts.Stdout(), stdout)
			fmt.Fprint(ts.Stderr(), stderr)
			return
		}
		if time.Now().After(deadline) {
			ts.Fatalf("no match within %v; the last output was:\n%s%s", waitTimeout, stdout, stderr)
		}
		<-time.After(pollInterval)
	}
}

func powerCommand(action func(*vm.Host) error) scriptCommand {
	return func(ts *testscript.TestScript, neg bool, args []string) {
		if neg || len(args) != 0 {
			ts.Fatalf("the command takes no arguments and cannot be negated")
		}
		ts.Check(action(hostOf(ts)))
	}
}

// upload copies the contents of dir to the host's /root.
func upload(host *vm.Host, dir string) error {
	var archive bytes.Buffer
	w := tar.NewWriter(&archive)
	if err := errors.Join(w.AddFS(os.DirFS(dir)), w.Close()); err != nil {
		return err
	}
	if _, stderr, err := host.Run(&archive, "tar", "-x", "--touch", "--no-same-owner"); err != nil {
		return fmt.Errorf("upload the script's files: %w\n%s", err, stderr)
	}
	return nil
}
