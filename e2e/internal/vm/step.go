//go:build linux

// This file runs one command in a guest without an init system.

package vm

import (
	"encoding/json"
	"io"
	"slices"
	"strings"
	"testing"
	"time"
)

// Step is a command for a guest that has only cgroup v2 and a loopback interface.
type Step struct {
	Name    string
	Command []string
	Env     []string
	Group   string   // its cgroup, like that of a systemd unit
	Modules []string // kernel modules in addition to those that containers need
	SMP     bool     // emulate two CPUs, which exposes races but is sensitive to the host's load
}

// containerModules are loaded in advance, as a step's disk has no modprobe.
var containerModules = strings.Fields(`virtio_rng overlay loop veth bridge tcp_diag
	nft_chain_nat nft_nat nft_ct nft_masq nft_fib_inet nft_reject_inet nft_numgen`)

// Run boots a copy of the disk, and fails the test unless the command succeeds. It returns the
// command's output, which it also copies to live.
func (s Step) Run(t testing.TB, k Kernel, disk string, timeout time.Duration, live io.Writer) string {
	t.Helper()
	stepJSON, err := json.Marshal(s)
	if err != nil {
		t.Fatal(err)
	}
	g := newGuest(t, k, disk, k.initramfs(t, slices.Concat(containerModules, s.Modules), stepJSON))
	g.smp = s.SMP
	if err := g.powerOn(); err != nil {
		t.Fatal(err)
	}
	defer g.powerOff()
	g.port.SetDeadline(time.Now().Add(timeout))
	var out strings.Builder
	if _, err := io.Copy(io.MultiWriter(&out, live), g.port); err != nil {
		t.Errorf("wait up to %v for the guest to power off: %v", timeout, err)
	}
	if !strings.Contains("\n"+out.String(), "\nok  \t"+s.Name+"\t") {
		t.Errorf("the step failed; its output ends with:\n%s", tail(out.String()))
	}
	return out.String()
}
