package work

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
)

// quotingDriver quotes task settings in its notices and errors.
type quotingDriver struct{ *testAgent }

// Start fails for a task that has a command.
func (d quotingDriver) Start(ctx context.Context, t driver.Task, notice func(string)) error {
	notice(fmt.Sprint("looking for ", t.Config))
	if command, has := t.Config["command"]; has {
		return driver.Invalidf("start %q: there is no such program", command)
	}
	return d.testAgent.Start(ctx, t, notice)
}

// No secret reaches the servers or the agent's log.
func TestStartErrorsAreRedacted(t *testing.T) {
	fromFile := cluster.Template{EmbeddedTmpl: `KEY={{ (nomadVar "m").other }}`, DestPath: "secrets/env", Envvars: true}
	for want, edit := range map[string]func(*cluster.Task){
		`start "/no/${secret.m.token}"`: func(t *cluster.Task) { t.Config = map[string]any{"command": "/no/${secret.m.token}"} },
		`looking for map[image:${KEY}]`: func(t *cluster.Task) {
			t.Config, t.Templates = map[string]any{"image": "${KEY}"}, []cluster.Template{fromFile}
		},
		`ftp://files.invalid/${secret.m.token}.tgz`: func(t *cluster.Task) {
			t.Artifacts = []cluster.Artifact{{GetterSource: "ftp://files.invalid/${secret.m.token}.tgz"}}
		},
		`../../../${secret.m.token}`: func(t *cluster.Task) {
			t.Templates = []cluster.Template{{EmbeddedTmpl: "x", DestPath: "../../../${secret.m.token}"}}
		},
		`template local/${secret.m.token}: `: func(t *cluster.Task) {
			t.Templates = []cluster.Template{{EmbeddedTmpl: `{{ (nomadVar "m").gone }}`, DestPath: "local/${secret.m.token}"}}
		},
		`failed: no program ${KEY}`: func(t *cluster.Task) {
			t.Templates = []cluster.Template{fromFile}
			t.Templates[0].ChangeMode = "script"
			t.Templates[0].ChangeScript = &cluster.ChangeScript{Command: "${KEY}", Timeout: time.Second, RunOnFirstRender: true}
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			w := newTestEnv(t)
			w.onExec = func(_ context.Context, e driver.ExecRequest) (driver.Exit, error) {
				return driver.Exit{}, errors.New("no program " + e.Command[0])
			}
			var lastMessage bytes.Buffer
			n := w.start(0, func(c *Config) {
				c.Drivers["fake"], c.Logger = quotingDriver{c.Drivers["fake"].(*testAgent)}, slog.New(slog.NewTextHandler(&lastMessage, nil))
			})
			w.store(variableLookup("m", map[string]string{"token": "geheim-eins", "other": "geheim-zwei"}))
			a := w.putAlloc(testAlloc(1, cluster.JobTypeService, func(j *cluster.Job) {
				task := &j.TaskGroups[0].Tasks[0]
				task.Secrets = []cluster.Secret{{Name: "m", Provider: "nomad", Path: "m"}}
				edit(task)
			}, "web"), nil)
			sleep(5 * time.Second)
			w.finish(n, a)
			for _, e := range w.alloc(a.ID).TaskStates[0].Events {
				fmt.Fprintln(&lastMessage, e.DisplayMessage())
			}
			if got := lastMessage.String(); strings.Contains(got, "geheim") || !strings.Contains(got, want) {
				t.Errorf("want %s and no secret in\n%s", want, got)
			}
		})
	}
}
