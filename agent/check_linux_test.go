package agent

import (
	"fmt"
	"net"
	"os"
	"strings"
	"testing"

	"github.com/cluster/cluster/agent/config"
	"github.com/cluster/cluster/agent/internal/agenttest"
	"github.com/cluster/cluster/agent/internal/datadir"
)

// The check reports the same error as a real start.
func TestCheckRequiresBootstrapOrJoin(t *testing.T) {
	for _, c := range []struct {
		name string
		edit func(*Start)
		want string
	}{
		{"nothing said", func(*Start) {}, "start the first node with -bootstrap"},
		{"bootstraps a cluster", func(s *Start) { s.Config.Bootstrap = true }, ""},
		{"joins one", func(s *Start) { s.Join.Spec = "@token" }, ""},
		{"already a member", func(s *Start) {
			if err := os.MkdirAll(datadir.Dir(s.Config.DataDir).Identity()+"/node.crt", 0o700); err != nil {
				t.Fatal(err)
			}
		}, ""},
	} {
		settings := config.Default(false, os.Getenv)
		settings.DataDir, settings.Bind = t.TempDir(), "127.0.0.1"
		settings.Ports = config.Ports{}
		start := Start{Config: settings}
		c.edit(&start)
		if err := checkConfig(start); (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: %v, want %q", c.name, err, c.want)
		}
	}
}

// Between agents the supervisor holds the DNS port, which is not a conflict.
func TestCheckAcceptsPortHeldBySupervisor(t *testing.T) {
	names, err := net.Listen("tcp", fmt.Sprint("127.0.0.1:", agenttest.FreePort(t)))
	if err != nil {
		t.Fatal(err)
	}
	defer names.Close()
	settings := config.Default(false, os.Getenv)
	settings.DataDir, settings.Bind, settings.Bootstrap = t.TempDir(), "127.0.0.1", true
	settings.Ports = config.Ports{DNS: names.Addr().(*net.TCPAddr).Port}
	if err := checkConfig(Start{Config: settings}); err == nil || !strings.Contains(err.Error(), "listen for DNS") {
		t.Errorf("port in use by another program: error = %v, want a DNS listen error", err)
	}
	dir := datadir.Dir(settings.DataDir).Supervisor()
	if err := os.MkdirAll(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(dir+"/lock", fmt.Appendf(nil, "%-10d\n", os.Getpid()), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := checkConfig(Start{Config: settings}); err != nil {
		t.Errorf("port held by the supervisor: error = %v, want none", err)
	}
}
