package cmd

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/cluster/cluster/cmd/internal/cli/exitcode"
)

func TestJSONFilesWithUnknownKeysAreRefused(t *testing.T) {
	for _, c := range []struct{ command, file, want string }{
		{"namespace apply FILE", `{"name":"shop","capabilities":{"disabled_task_drivers":["raw_exec"]}}`, `"capabilities.disabled_task_drivers"; did you mean "DisabledTaskDrivers"?`},
		{"namespace apply FILE", "\ufeff" + `{"Name":"shop","Enabled":false}`, `unknown key "Enabled"`},
		{"quota apply FILE", `{"name":"teams","limit":[{"region":"global"}]}`, `"limit"; did you mean "Limits"?`},
		{"quota apply FILE", `{"Name":"teams","Limits":[{"RegionLimit":{"memory":1}}]}`, `"Limits[0].RegionLimit.memory"; did you mean "MemoryMB"?`},
		{"quota apply FILE", `{"Name":"teams","Limits":[{"RegionLimit":{"CPU":"1"}}]}`, `CPU: expected an integer`},
		{"node pool apply FILE", `{"name":"big","scheduler_config":{}}`, `unknown key "scheduler_config"`},
		{"volume create FILE", `{"name":"data","node_pool":"a"}`, `unknown key "node_pool"`},
		{"volume create FILE", `{"Volume":{"Name":"data"},"NodePool":"a"}`, `unknown key "NodePool"`},
		{"var put @FILE", `{"Path":"a","Items":{"k":"v"},"Namespce":"b"}`, `unknown key "Namespce"`},
		{"acl auth-method create -name ci -type JWT -max-token-ttl 1m -config @FILE", `{"bound_audiences":["a"]}`, `unknown key "bound_audiences"`},
	} {
		file := filepath.Join(t.TempDir(), "spec.json")
		if err := os.WriteFile(file, []byte(c.file), 0o600); err != nil {
			t.Fatal(err)
		}
		args := strings.Fields(c.command)
		args[len(args)-1] = strings.Replace(args[len(args)-1], "FILE", file, 1)
		if out, status := newSession(t).Run(args...); status != exitcode.Error || !strings.Contains(out, c.want) {
			t.Errorf("%s of %s: status %d: %s, want an error with %q", c.command, c.file, status, out, c.want)
		}
	}
}

// The other kinds of specification are in e2e/testdata/json_round_trip.txt.
func TestAuthMethodsAcceptTheirJSONOutput(t *testing.T) {
	s := newSession(t)
	run := func(command string) string {
		t.Helper()
		out, status := s.Run(strings.Fields("acl auth-method " + command)...)
		if status != exitcode.OK {
			t.Fatalf("%s: status %d: %s, want status 0", command, status, out)
		}
		return out
	}
	run(`create -name ci -type JWT -max-token-ttl 1m -config {"JWKSURL":"https://ci.example/keys","BoundAudiences":["shop"]}`)
	s.Stdin = run("info -json ci")
	run(`update -max-token-ttl 1h -config {"BoundAudiences":["other"]} ci`)
	if got := run("update -json -config - ci"); got != s.Stdin {
		t.Errorf("got %s, want %s", got, s.Stdin)
	}
	if got := run(`create -name copy -max-token-ttl 2m -config - -t {{.Name}},{{.Type}},{{.MaxTokenTTL}}`); got != "copy,JWT,2m0s\n" {
		t.Errorf("flags do not override the file: %s", got)
	}
}
