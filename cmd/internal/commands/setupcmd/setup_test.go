package setupcmd

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/cluster/cluster/cmd/internal/cli/exitcode"
)

// All of these fail before ssh would run.
func TestSetupRejectsBadInput(t *testing.T) {
	s := newSession(t)
	s.Env["HOME"] = t.TempDir()
	t.Setenv("PATH", t.TempDir())
	for line, want := range map[string]string{
		"init -- -oProxyCommand=x@host":           "expected USER@HOST",
		"init root@-host":                         "expected USER@HOST",
		"init root@host:2222":                     "ssh://USER@HOST:PORT",
		"init -name first host":                   "needs a host",
		"init -name a\"b root@host":               "read flag -name",
		"init -advertise ${x} root@host":          "read flag -advertise",
		"init -api-address host root@host":        "expected HOST:PORT",
		"init -config missing.hcl root@host":      "read flag -config",
		"init -config setup_test.go root@host":    "cannot be installed as",
		"init -binary setup_test.go root@host":    "not a cluster binary",
		"init -version 1.2.3 root@host":           "this build has no release key",
		"init -version latest root@host":          "expected a version such as",
		"init -version 1.2.3 -binary x root@host": "cannot be combined with -binary",
		"node add -version 1.2.3 host":            "this build has no release key",
		"init root@host":                          "install the OpenSSH client",
		"node add good -- -F":                     "expected USER@HOST",
		"node add -name x one two":                "one at a time",
		"node add -advertise 192.0.2.1 one two":   "cannot share an address",
		"node add -sudo-password-file missing me": "missing",
	} {
		if out, status := s.Run(strings.Fields(line)...); status != exitcode.Error || !strings.Contains(out, want) {
			t.Errorf("cluster %s: status %d, want an error with %q:\n%s", line, status, want, out)
		}
	}
}

func TestInitWithoutHostWritesJobFile(t *testing.T) {
	s, dir := newSession(t), t.TempDir()
	for _, args := range [][]string{{"web.nomad.hcl"}, {"web@2"}, {"-short", "-docker", "short.hcl"}} {
		file := filepath.Join(dir, args[len(args)-1])
		out, status := s.Run(append(append([]string{"init"}, args[:len(args)-1]...), file)...)
		if text, err := os.ReadFile(file); status != exitcode.OK || err != nil || !strings.Contains(string(text), "job \"") {
			t.Errorf("cluster init %v: status %d, %v:\n%s\nwant status 0 and a job file", args, status, err, out)
		}
	}
}
