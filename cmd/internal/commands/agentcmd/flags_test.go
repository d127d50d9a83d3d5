package agentcmd

import (
	"context"
	"errors"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/cluster/cluster/agent"
	"github.com/cluster/cluster/agent/config"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/cli/clitest"
	"github.com/cluster/cluster/cmd/internal/cli/exitcode"
)

// agentSession calls runAgent in place of a real agent.
type agentSession struct {
	*clitest.Session
	runAgent RunFunc
}

func newSession(t *testing.T) *agentSession {
	s := &agentSession{runAgent: func(context.Context, agent.Start) error { return nil }}
	s.Session = clitest.NewSession(t)
	s.Tree = func(app *cli.App, args []string) []*cli.Command {
		return []*cli.Command{Command(app, args, s.runAgent), Config(app)}
	}
	return s
}

// The files of a directory load in order, and flags override files.
func TestAgentFlags(t *testing.T) {
	dir := t.TempDir()
	for name, text := range map[string]string{
		"10.hcl": "datacenter = \"ten\"\nname = \"ten\"\nclient { meta { a = \"1\" } }", "20.json": `{"datacenter": "twenty"}`,
		".hidden.hcl": "nonsense", "30.hcl~": "nonsense", "readme.txt": "nonsense",
	} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	s := newSession(t)
	start := func(args ...string) (config.Agent, string, int) {
		var got agent.Start
		s.runAgent = func(_ context.Context, a agent.Start) error { got = a; return nil }
		out, status := s.Run(append([]string{"agent"}, args...)...)
		if status == exitcode.OK && !slices.Equal(got.Args, append([]string{"agent"}, args...)) {
			t.Errorf("restart arguments = %v, want agent and %v", got.Args, args)
		}
		return got.Config, out, status
	}
	c, out, status := start("-bootstrap", "-config", dir, "-data-dir", "relative", "-bind", "127.0.0.1", "-advertise", "10.0.0.9", "-name", "n",
		"-node-class", "c", "-meta", "b=2=3", "-meta=a=0", "-no-client", "-log-level", "WARN", "-log-json")
	if status != exitcode.OK {
		t.Fatal(out)
	}
	absolute, _ := filepath.Abs("relative")
	if c.Datacenter != "twenty" || c.Name != "n" || c.DataDir != absolute || !c.Bootstrap || !c.Server.Enabled.On() || c.Client.Enabled.On() ||
		!maps.Equal(c.Client.Meta, map[string]string{"a": "0", "b": "2=3"}) || c.Advertise.RPC != "10.0.0.9" || c.Advertise.Serf != "10.0.0.9" || c.Advertise.HTTP != "" || !c.LogJSON || c.Level().String() != "WARN" {
		t.Errorf("config = %+v, want the values of the flags", c)
	}
	if c, out, _ := start("-dev", "-dc", "x"); !c.Dev || c.DataDir != "" || c.Bind != "127.0.0.1" || c.Datacenter != "x" || !c.Bootstrap {
		t.Errorf("config = %+v, want the -dev defaults in datacenter x:\n%s", c, out)
	}
	for args, want := range map[string]string{
		"-config /nonexistent":   "Error: read configuration: stat /nonexistent: no such file or directory\n",
		"-meta novalue":          "Error: read flag -meta \"novalue\": expected KEY=VALUE\n",
		"-bind nowhere":          "Error: check configuration: bind_addr is \"nowhere\": expected an IP address such as 192.0.2.7, without a port\n",
		"-daat-dir x":            "Error: unknown flag -daat-dir for `cluster agent`: did you mean -data-dir? See `cluster agent -h`\n",
		"-dev surplus":           "Error: too many arguments for `cluster agent`, starting at \"surplus\": usage is `cluster agent`\n",
		"-address http://x -dev": "Error: unknown flag -address for `cluster agent`: see `cluster agent -h`\n",
	} {
		if _, out, status := start(strings.Fields(args)...); status != exitcode.Error || out != want {
			t.Errorf("agent %s: status %d\n%s\nwant an error with %q", args, status, out, want)
		}
	}
	s.runAgent = func(context.Context, agent.Start) error { return errors.New("run agent: no luck") }
	if out, status := s.Run("agent", "-dev"); status != exitcode.Error || out != "Error: run agent: no luck\n" {
		t.Errorf("status %d\n%s\nwant the agent's error", status, out)
	}
	s.runAgent = func(context.Context, agent.Start) error { return &agent.ExitStatus{Status: 3} }
	if out, status := s.Run("agent", "-dev"); status != 3 || out != "" {
		t.Errorf("status %d\n%s\nwant status 3 and no output", status, out)
	}
	if out, status := s.Run("config", "validate", dir); status != exitcode.OK || out != "Configuration is valid\n" {
		t.Errorf("status %d\n%s\nwant status 0 and \"Configuration is valid\"", status, out)
	}
}

func TestJoinTokenSources(t *testing.T) {
	for _, test := range []struct {
		args []string
		env  string
		want string
	}{
		{[]string{"-join", "TOKEN"}, "", "TOKEN"},
		{[]string{"-join", "TOKEN"}, "ANOTHER", "TOKEN"},
		{[]string{"-join", "@file"}, "", "@file"},
		{[]string{"-join", "-"}, "", "-"},
		{nil, "TOKEN", "TOKEN"},
		{nil, "", ""},
	} {
		s := newSession(t)
		s.Env[agent.EnvJoin], s.Stdin = test.env, "typed"
		var got agent.Start
		s.runAgent = func(_ context.Context, start agent.Start) error { got = start; return nil }
		out, status := s.Run(append([]string{"agent", "-data-dir", t.TempDir()}, test.args...)...)
		input, err := io.ReadAll(got.Join.Stdin)
		if status != exitcode.OK || err != nil || got.Join.Spec != test.want || string(input) != "typed" {
			t.Errorf("%q with %q: %q, %q, %v, status %d:\n%s\nwant token %q and stdin unread", test.args, test.env, got.Join.Spec, input, err, status, out, test.want)
		}
	}
	for _, args := range [][]string{{"-dev", "-join", "x"}, {"-bootstrap", "-join", "x"}, {"-join", ""}} {
		s := newSession(t)
		if out, status := s.Run(append([]string{"agent", "-data-dir", t.TempDir()}, args...)...); status != exitcode.Error || !strings.Contains(out, "read flag -join") || strings.Contains(out, " x") {
			t.Errorf("%q: status %d, %s; want a -join error without the value", args, status, out)
		}
	}
}
