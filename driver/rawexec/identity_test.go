//go:build linux

package rawexec_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/driver/drivertest"
	"github.com/cluster/cluster/driver/rawexec"
)

func TestDeniedUsers(t *testing.T) {
	self := fmt.Sprint(os.Geteuid())
	for _, test := range []struct{ user, uids, gids, want string }{
		{"", "", "", ""},
		{"nobody", "0", "0", ""},
		{"4000000000", "0-3999999999,4000000001", "1", ""},
		{"root", "0", "", `start task "web": user "root" has UID 0, which this node's plugin "raw_exec" denies (denied_host_uids): set another`},
		{"0", "5, 0-3", "", `user "0" has UID 0`},
		{"", self, "", "the agent's user has UID " + self},
		{"root", "7", "0", `user "root" is in group 0, which this node's plugin "raw_exec" denies (denied_host_gids)`},
		{"nobody:root", "7", "0-1", `user "nobody:root" is in group 0`},
		{"root:65534", "7", "0", `is in group 0`}, // group 0 remains a supplementary group
		{"12345", "", "12345", `is in group 12345`},
		{"no-such-user", "0", "", `look up user "no-such-user": no such user on this host`},
		{"root:no-such-group", "7", "", `look up group "no-such-group": no such group on this host`},
	} {
		task := drivertest.Task(t, "web")
		task.User = test.user
		task.Config = map[string]any{"command": executable(t, filepath.Join(task.LocalDir, "run"))}
		var r recorder
		d := rawexec.New(rawexec.Config{Processes: &r, Options: rawexec.Options{Enabled: true, DeniedUIDs: test.uids, DeniedGIDs: test.gids}})
		err := d.Start(t.Context(), task, nil)
		if started := r.started.ID != ""; started != (test.want == "") {
			t.Errorf("%+v: started %v, want %v", test, started, !started)
		}
		if test.want != "" && (!errors.Is(err, driver.ErrInvalid) || !strings.Contains(err.Error(), test.want)) {
			t.Errorf("%+v: %v", test, err)
		}
	}
}

func TestInvalidDeniedIDsAreRejected(t *testing.T) {
	for value, want := range map[string]string{
		"x":     `option "denied_host_uids" must be numbers and ranges such as "0,10-20": "x" is invalid`,
		"1,":    `"" is invalid`,
		"20-10": `"20-10" is invalid`,
		"-1":    `"-1" is invalid`,
		"1-2-3": `"1-2-3" is invalid`,
	} {
		if _, _, err := rawexec.DecodeOptions(map[string]any{"denied_host_uids": value}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v, want an error with %q", value, err, want)
		}
	}
	o, ignored, err := rawexec.DecodeOptions(map[string]any{"enabled": true, "denied_host_gids": " 0 , 10 - 20 "})
	if err != nil || len(ignored) != 0 || !o.Enabled {
		t.Errorf("got %+v, %q, %v; want an enabled driver and no ignored options", o, ignored, err)
	}
}

// TestSecretsDoNotLeak starts invalid tasks and looks for their secrets in the errors.
func TestSecretsDoNotLeak(t *testing.T) {
	const secret = "s3cr3t-77"
	for _, config := range []map[string]any{
		{}, {"command": "missing"}, {"command": "/bin/true", "work_dir": "relative"}, {"command": "/bin/true", "oom_score_adj": 5000.0},
		{"command": "/bin/true", "denied_envvars": 7.0},
	} {
		task := drivertest.Task(t, "web")
		task.Config, task.User = config, "root"
		task.Env["DB_PASSWORD"] = secret
		d := rawexec.New(rawexec.Config{Processes: &recorder{}, Environ: []string{"TOKEN=" + secret},
			Options: rawexec.Options{Enabled: true, DeniedUIDs: "0"}})
		if err := d.Start(t.Context(), task, nil); err == nil || strings.Contains(err.Error(), secret) {
			t.Errorf("%v: %v, want an error without the secret", config, err)
		}
	}
}
