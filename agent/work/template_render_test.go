package work

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"runtime"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/agent/work/internal/render"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
)

// variableLookup returns the lookup of a variable, and its result.
func variableLookup(path string, items map[string]string) (cluster.Lookup, *cluster.LookupResult) {
	return cluster.Lookup{Kind: cluster.LookupVariable, Name: path}, &cluster.LookupResult{Variables: []*cluster.Variable{{Path: path, Items: items}}}
}

// withTemplate adds a template to the first task.
func withTemplate(t cluster.Template) func(*cluster.Job) {
	return func(j *cluster.Job) {
		task := &j.TaskGroups[0].Tasks[0]
		task.Templates = append(task.Templates, t)
	}
}

func (e *testEnv) file(a *cluster.Allocation, relPath string) string {
	text, err := os.ReadFile(filepath.Join(e.dir, "alloc", a.ID.String(), relPath))
	if err != nil {
		return "(" + err.Error() + ")"
	}
	return string(text)
}

// finish stops the allocation and the agent, and checks that the secrets are gone.
func (e *testEnv) finish(n *testAgent, a *cluster.Allocation) {
	e.t.Helper()
	e.putAlloc(a, func(a *cluster.Allocation) { a.DesiredStatus = cluster.DesiredStop })
	sleep(10 * time.Second)
	n.stop()
	left, err := os.ReadDir(filepath.Join(e.dir, "alloc", a.ID.String(), "web", "secrets"))
	if err != nil || len(left) != 0 {
		e.t.Errorf("secrets directory of a stopped task = %v, %v; want it empty", left, err)
	}
}

// The task reports what it waits for, starts when the secret exists, and restarts when it changes.
func TestTaskWaitsForSecret(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		n := w.start(0)
		a := w.putAlloc(testAlloc(1, cluster.JobTypeService, withTemplate(cluster.Template{
			EmbeddedTmpl: `{{ with nomadVar "shop/db" }}PASSWORD={{ .password }}{{ end }}`, DestPath: "secrets/db.env", Envvars: true, Perms: "0600", ChangeMode: "restart"}), "web"), nil)
		sleep(3 * time.Second)
		if start := w.started(); len(start) != 0 {
			t.Errorf("%v started without its secret", start)
		}
		if events := w.alloc(a.ID).TaskStates[0].Events; !strings.Contains(events[len(events)-1].Details.Message, "cluster var put shop/db") {
			t.Errorf("the last event is %+v, want a hint to run cluster var put", events[len(events)-1].Details)
		}
		w.store(variableLookup("shop/db", map[string]string{"password": "first"}))
		sleep(time.Second)
		if got := w.file(a, "web/secrets/db.env"); len(w.started()) != 1 || got != "PASSWORD=first" {
			t.Errorf("starts %v, file %q; want 1 start and PASSWORD=first", w.started(), got)
		}
		w.store(variableLookup("shop/other", map[string]string{"password": "x"}))
		sleep(10 * time.Second)
		if len(w.started()) != 1 {
			t.Errorf("starts after an unrelated variable changed = %v, want 1", w.started())
		}
		w.store(variableLookup("shop/db", map[string]string{"password": "second"}))
		sleep(10 * time.Second)
		if got := w.file(a, "web/secrets/db.env"); len(w.started()) != 2 || got != "PASSWORD=second" {
			t.Errorf("starts %v, file %q; want 2 starts and PASSWORD=second", w.started(), got)
		}
		if state := w.alloc(a.ID).TaskStates[0]; state.Failed || state.State != cluster.TaskRunning {
			t.Errorf("task state = %+v, want running", state)
		}
		w.finish(n, a)
	})
}

// A variable without the item counts as missing. A running task keeps its values if the item is
// removed.
func TestTaskWaitsForReferencedItem(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		n := w.start(0)
		w.store(variableLookup("shop/db", map[string]string{"user": "ann"}))
		a := w.putAlloc(testAlloc(1, cluster.JobTypeService, func(j *cluster.Job) {
			task := &j.TaskGroups[0].Tasks[0]
			task.Secrets = []cluster.Secret{{Name: "db", Provider: "nomad", Path: "shop/db"}}
			task.Env = map[string]string{"PASSWORD": "${secret.db.password}"}
		}, "web"), nil)
		wantLastMessage := func(want string) {
			t.Helper()
			events := w.alloc(a.ID).TaskStates[0].Events
			if last := events[len(events)-1].Details.Message; !strings.Contains(last, want) {
				t.Errorf("the last event is %q, want %q", last, want)
			}
		}
		sleep(3 * time.Second)
		if len(w.started()) != 0 {
			t.Errorf("%v started without its password", w.started())
		}
		wantLastMessage(`variable "shop/db" has no item "password": cluster var put -merge shop/db password=VALUE`)
		w.store(variableLookup("shop/db", map[string]string{"user": "ann", "password": "x"}))
		sleep(time.Second)
		if len(w.started()) != 1 {
			t.Errorf("starts with the password set = %v, want 1", w.started())
		}
		w.store(variableLookup("shop/db", map[string]string{"user": "ann"}))
		sleep(10 * time.Second)
		if len(w.started()) != 1 {
			t.Errorf("starts after the password was removed = %v, want 1", w.started())
		}
		wantLastMessage("the task keeps its current files")
		w.finish(n, a)
	})
}

// The task keeps running, and can restart, while no server responds.
func TestSecretSurvivesAgentRestartAndServerOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		n := w.start(0)
		w.store(variableLookup("shop/db", map[string]string{"password": "first"}))
		a := w.putAlloc(testAlloc(1, cluster.JobTypeService, withTemplate(cluster.Template{
			EmbeddedTmpl: `{{ with nomadVar "shop/db" }}{{ .password }}{{ end }}`, DestPath: "local/db", ChangeMode: "restart"}), "web"), nil)
		sleep(2 * time.Second)
		n.stop()
		n = w.start(0)
		sleep(30 * time.Second)
		if len(w.started()) != 1 {
			t.Errorf("starts after an agent restart = %v, want 1", w.started())
		}
		n.stop()
		w.setDown(true)
		n = w.start(0)
		sleep(time.Second)
		if !n.restart(a.ID) {
			t.Fatal("the restart request was rejected")
		}
		sleep(10 * time.Second)
		if len(w.started()) != 2 || w.file(a, "web/local/db") != "first" {
			t.Errorf("without servers: starts %v, file %q; want 2 starts and \"first\"", w.started(), w.file(a, "web/local/db"))
		}
		w.store(variableLookup("shop/db", map[string]string{"password": "second"}))
		w.setDown(false)
		sleep(20 * time.Second)
		if len(w.started()) != 3 || w.file(a, "web/local/db") != "second" {
			t.Errorf("with servers: starts %v, file %q; want 3 starts and \"second\"", w.started(), w.file(a, "web/local/db"))
		}
		w.finish(n, a)
	})
}

// A template with a timestamp is rewritten only when its own inputs change, not for other templates
// or a slow start.
func TestTimestampDoesNotTriggerRerender(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		w.scripts["web"] = func(int) taskScript { return taskScript{startDelay: 2 * time.Second} }
		n := w.start(0)
		w.store(variableLookup("a", map[string]string{"k": "1"}))
		w.store(variableLookup("b", map[string]string{"k": "1"}))
		a := w.putAlloc(testAlloc(1, cluster.JobTypeService, func(j *cluster.Job) {
			withTemplate(cluster.Template{EmbeddedTmpl: `{{ (nomadVar "a").k }} {{ timestamp }}`, DestPath: "local/a", ChangeMode: "restart"})(j)
			withTemplate(cluster.Template{EmbeddedTmpl: `{{ (nomadVar "b").k }}`, DestPath: "local/b", ChangeMode: "noop"})(j)
		}, "web"), nil)
		sleep(5 * time.Second)
		before := w.file(a, "web/local/a")
		w.store(variableLookup("b", map[string]string{"k": "2"}))
		sleep(20 * time.Second)
		if after := w.file(a, "web/local/a"); after != before || w.file(a, "web/local/b") != "2" || len(w.started()) != 1 {
			t.Errorf("file a went from %q to %q, starts %v; want a unchanged, b updated, 1 start", before, after, w.started())
		}
		w.finish(n, a)
	})
}

// The script runs in the task with its environment, and can fail the task.
func TestChangeModeScript(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		n := w.start(0)
		w.store(variableLookup("a", map[string]string{"k": "1"}))
		script := cluster.ChangeScript{Command: "${NOMAD_TASK_DIR}/reload", Args: []string{"${K}", "$K"}, Timeout: 5 * time.Second, RunOnFirstRender: true}
		harsh := cluster.ChangeScript{Command: "check", Timeout: 5 * time.Second, FailOnError: true}
		a := w.putAlloc(testAlloc(1, cluster.JobTypeService, func(j *cluster.Job) {
			withTemplate(cluster.Template{EmbeddedTmpl: `K={{ (nomadVar "a").k }}`, DestPath: "local/a", Envvars: true, ChangeMode: "script", ChangeScript: &script})(j)
			withTemplate(cluster.Template{EmbeddedTmpl: `{{ (nomadVar "a").k }}`, DestPath: "local/b", ChangeMode: "script", ChangeScript: &script})(j)
			withTemplate(cluster.Template{EmbeddedTmpl: `{{ (nomadVar "b").k }}`, DestPath: "local/c", ChangeMode: "script", ChangeScript: &harsh})(j)
		}, "web"), nil)
		last := func() string {
			events := w.alloc(a.ID).TaskStates[0].Events
			return events[len(events)-1].Details.Message
		}
		expect := func(want ...string) {
			t.Helper()
			sleep(10 * time.Second)
			w.mu.Lock()
			defer w.mu.Unlock()
			if !slices.Equal(w.execs, want) {
				t.Errorf("ran %q, want %q", w.execs, want)
			}
			w.execs = nil
		}
		w.store(variableLookup("b", map[string]string{"k": "1"}))
		local := filepath.Join(w.dir, "alloc", a.ID.String(), "web", "local")
		expect(local + "/reload 1 $K: K=1")
		w.store(variableLookup("a", map[string]string{"k": "2"}))
		expect(local + "/reload 2 $K: K=2")
		if got := last(); got != "The change_script ${NOMAD_TASK_DIR}/reload ran" {
			t.Errorf("last event = %q, want one that the change_script ran", got)
		}
		n.stop()
		n = w.start(0) // it knows the previous agent's files
		expect()

		w.onExec = func(context.Context, driver.ExecRequest) (driver.Exit, error) { return driver.Exit{Code: 3}, nil }
		w.store(variableLookup("a", map[string]string{"k": "3"}))
		expect(local + "/reload 3 $K: K=3")
		if got := last(); !strings.HasSuffix(got, "failed: exited with status 3") || len(w.running()) != 1 {
			t.Errorf("last event %q, running %v; want exit status 3 and 1 task", got, w.running())
		}
		w.onExec = func(ctx context.Context, _ driver.ExecRequest) (driver.Exit, error) {
			<-ctx.Done()
			return driver.Exit{}, ctx.Err()
		}
		w.store(variableLookup("b", map[string]string{"k": "2"}))
		expect("check: K=3")
		sleep(time.Minute)
		state := w.alloc(a.ID).TaskStates[0]
		if !state.Failed || state.State != cluster.TaskDead || len(w.running()) != 0 || !slices.ContainsFunc(state.Events, func(e cluster.TaskEvent) bool {
			return e.Type == cluster.EventNotRestarting && strings.Contains(e.Details.Message, "check failed: timed out after 5s")
		}) {
			t.Errorf("task state = %+v, want a failure from the script timeout", state)
		}
		w.finish(n, a)
	})
}

func TestChangeModeSignalAndNoop(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		n := w.start(0)
		w.store(variableLookup("a", map[string]string{"k": "1"}))
		w.store(variableLookup("b", map[string]string{"k": "1"}))
		a := w.putAlloc(testAlloc(1, cluster.JobTypeService, func(j *cluster.Job) {
			withTemplate(cluster.Template{EmbeddedTmpl: `{{ (nomadVar "a").k }}`, DestPath: "local/a", ChangeMode: "signal", ChangeSignal: "SIGHUP"})(j)
			withTemplate(cluster.Template{EmbeddedTmpl: `{{ (nomadVar "b").k }}`, DestPath: "local/b", ChangeMode: "noop"})(j)
		}, "web"), nil)
		sleep(2 * time.Second)
		w.store(variableLookup("b", map[string]string{"k": "2"}))
		sleep(10 * time.Second)
		if w.file(a, "web/local/b") != "2" || len(w.signals) != 0 {
			t.Errorf("got %q, signals %v; want \"2\" and no signals", w.file(a, "web/local/b"), w.signals)
		}
		w.store(variableLookup("a", map[string]string{"k": "2"}))
		sleep(10 * time.Second)
		if w.file(a, "web/local/a") != "2" || len(w.signals) != 1 || !strings.HasSuffix(w.signals[0], " SIGHUP") || len(w.started()) != 1 {
			t.Errorf("file %q, signals %v, starts %v; want \"2\", one SIGHUP, 1 start", w.file(a, "web/local/a"), w.signals, w.started())
		}
		w.finish(n, a)
	})
}

// The disk may have space later.
func TestFailedTemplateWriteIsRetried(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		n := w.start(0)
		w.store(variableLookup("tls", map[string]string{"cert": "old"}))
		a := w.putAlloc(testAlloc(1, cluster.JobTypeService, withTemplate(cluster.Template{
			EmbeddedTmpl: `{{ (nomadVar "tls").cert }}`, DestPath: "local/tls/cert", ChangeMode: "signal", ChangeSignal: "SIGHUP"}), "web"), nil)
		sleep(2 * time.Second)
		dir := filepath.Join(w.dir, "alloc", a.ID.String(), "web", "local", "tls")
		if err := errors.Join(os.Rename(dir, dir+".away"), os.WriteFile(dir, nil, 0o600)); err != nil {
			t.Fatal(err)
		}
		w.store(variableLookup("tls", map[string]string{"cert": "new"}))
		sleep(time.Minute)
		matches := 0
		for _, e := range w.alloc(a.ID).TaskStates[0].Events {
			if strings.Contains(e.DisplayMessage(), "keeps its current files: write template local/tls/cert: ") {
				matches++
			}
		}
		if matches != 1 || len(w.sentSignals()) != 0 {
			t.Errorf("while unwritable: signals %v, %d events; want none and 1", w.sentSignals(), matches)
		}
		if err := errors.Join(os.Remove(dir), os.Rename(dir+".away", dir)); err != nil {
			t.Fatal(err)
		}
		sleep(time.Minute)
		if got := w.file(a, "web/local/tls/cert"); got != "new" || len(w.sentSignals()) != 1 {
			t.Errorf("once writable: file %q, signals %v; want \"new\" and 1 signal", got, w.sentSignals())
		}
		w.finish(n, a)
	})
}

// A second change arrives while the signal for the first is delayed.
func TestChangeDuringSplayIsApplied(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		n := w.start(0)
		w.store(variableLookup("a", map[string]string{"k": "1"}))
		a := w.putAlloc(testAlloc(1, cluster.JobTypeService, withTemplate(cluster.Template{
			EmbeddedTmpl: `{{ (nomadVar "a").k }}`, DestPath: "local/a", ChangeMode: "signal", ChangeSignal: "SIGHUP", Splay: time.Hour}), "web"), nil)
		sleep(2 * time.Second)
		for _, k := range []string{"2", "3"} {
			w.store(variableLookup("a", map[string]string{"k": k}))
			sleep(time.Millisecond)
		}
		sleep(3 * time.Hour)
		if got := w.file(a, "web/local/a"); got != "3" || len(w.sentSignals()) != 2 {
			t.Errorf("the file is %q, signals %v; want \"3\" and 2 signals", got, w.sentSignals())
		}
		w.finish(n, a)
	})
}

// A running task is not restarted with an empty value, but is once the item is back.
func TestTaskKeepsFilesWhenItemIsRenamed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		n := w.start(0)
		w.store(variableLookup("shop/db", map[string]string{"password": "first"}))
		a := w.putAlloc(testAlloc(1, cluster.JobTypeService, withTemplate(cluster.Template{
			EmbeddedTmpl: `{{ with nomadVar "shop/db" }}{{ .password }}{{ .note }}{{ end }}`, DestPath: "local/db", ChangeMode: "restart"}), "web"), nil)
		sleep(2 * time.Second)
		message := func() string {
			events := w.alloc(a.ID).TaskStates[0].Events
			return events[len(events)-1].DisplayMessage()
		}
		w.store(variableLookup("shop/db", map[string]string{"passwort": "second"}))
		sleep(10 * time.Second)
		if len(w.started()) != 1 || w.file(a, "web/local/db") != "first" {
			t.Errorf("after the item was renamed: %v, with %q; want 1 start and \"first\"", w.started(), w.file(a, "web/local/db"))
		}
		if !strings.Contains(message(), "no value for .password any more") {
			t.Errorf("event = %q, want one about the missing .password", message())
		}
		w.store(variableLookup("shop/db", map[string]string{"password": "third"}))
		sleep(10 * time.Second)
		if len(w.started()) != 2 || w.file(a, "web/local/db") != "third" {
			t.Errorf("after the item was restored: %v, with %q; want 2 starts and \"third\"", w.started(), w.file(a, "web/local/db"))
		}
		w.finish(n, a)
	})
}

// The task uses its restart slot, which others wait for, and starts with the change that caused the
// restart.
func TestPendingRestartKeepsRemovedValue(t *testing.T) {
	query, renamed := variableLookup("many", map[string]string{"w": "two"})
	for name, later := range map[string]*cluster.LookupResult{"renamed": renamed, "purged": {}} {
		synctest.Test(t, func(t *testing.T) {
			w := newTestEnv(t)
			w.restartSlots = make(chan struct{})
			n := w.start(0)
			w.store(variableLookup("many", map[string]string{"v": "one"}))
			a := w.putAlloc(testAlloc(1, cluster.JobTypeService, withTemplate(cluster.Template{
				EmbeddedTmpl: `V={{ with nomadVar "many" }}{{ .v }}{{ end }}`, DestPath: "secrets/env", Envvars: true, ChangeMode: "restart"}), "web"), nil)
			expect := func(starts int, file string) {
				t.Helper()
				sleep(10 * time.Second)
				if got := w.file(a, "web/secrets/env"); len(w.started()) != starts || len(w.running()) != 1 || got != file {
					t.Errorf("%s: starts %v, running %v, file %q; want %d starts and %q", name, w.started(), w.running(), got, starts, file)
				}
			}
			expect(1, "V=one")
			w.store(variableLookup("many", map[string]string{"v": "two"}))
			expect(1, "V=two")
			w.store(query, later)
			expect(1, "V=two")
			close(w.restartSlots)
			expect(2, "V=two")
			events := w.alloc(a.ID).TaskStates[0].Events
			if got := events[len(events)-1].DisplayMessage(); !strings.Contains(got, "keeps its current files") {
				t.Errorf("%s: last event = %q, want \"keeps its current files\"", name, got)
			}
			w.store(variableLookup("many", map[string]string{"v": "three"}))
			expect(3, "V=three")
			w.finish(n, a)
		})
	}
}

// A wrong password that was corrected in the meantime must not break more allocations.
func TestDelayedRestartUsesNewestValue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		w.restartSlots = make(chan struct{})
		n := w.start(0)
		a := w.putAlloc(testAlloc(1, cluster.JobTypeService, withTemplate(cluster.Template{
			EmbeddedTmpl: `{{ (nomadVar "db").password }}`, DestPath: "local/db", ChangeMode: "restart"}), "web"), nil)
		for _, password := range []string{"first", "wrong", "mended"} {
			w.store(variableLookup("db", map[string]string{"password": password}))
			sleep(10 * time.Second)
		}
		close(w.restartSlots)
		sleep(10 * time.Second)
		if got := w.file(a, "web/local/db"); len(w.started()) != 2 || got != "mended" {
			t.Errorf("starts %v, file %q; want 2 starts and the newest value", w.started(), got)
		}
		w.finish(n, a)
	})
}

// The restart happens although the new file has already been written.
func TestPendingRestartSurvivesAgentRestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		w.restartSlots = make(chan struct{})
		n := w.start(0)
		a := w.putAlloc(testAlloc(1, cluster.JobTypeService, withTemplate(cluster.Template{
			EmbeddedTmpl: `{{ (nomadVar "db").password }}`, DestPath: "local/db", ChangeMode: "restart"}), "web"), nil)
		for _, password := range []string{"first", "second"} {
			w.store(variableLookup("db", map[string]string{"password": password}))
			sleep(10 * time.Second)
		}
		n.stop()
		close(w.restartSlots)
		n = w.start(0)
		sleep(10 * time.Second)
		if got := w.file(a, "web/local/db"); len(w.started()) != 2 || got != "second" {
			t.Errorf("starts %v, file %q; want 2 starts and \"second\"", w.started(), got)
		}
		w.finish(n, a)
	})
}

// A value that makes the template fail may be corrected soon.
func TestTaskWaitsForRenderableValue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		n := w.start(0)
		w.store(variableLookup("shop/db", map[string]string{"passwort": "geheim"}))
		a := w.putAlloc(testAlloc(1, cluster.JobTypeService, withTemplate(cluster.Template{
			EmbeddedTmpl: `{{ with nomadVar "shop/db" }}{{ .password | base64Decode }}{{ end }}`, DestPath: "local/db", ErrMissingKey: true}), "web"), nil)
		for _, row := range []struct{ key, value, want string }{
			{"password", "*geheim*", `key "password" not found`}, {"password", "aGk=", "not valid in this base64 encoding"},
		} {
			sleep(5 * time.Second)
			events := w.alloc(a.ID).TaskStates[0].Events
			if got := events[len(events)-1].DisplayMessage(); len(w.started()) != 0 || !strings.Contains(got, row.want) || strings.Contains(got, "geheim") {
				t.Errorf("starts %v, event %q; want %q", w.started(), got, row.want)
			}
			w.store(variableLookup("shop/db", map[string]string{row.key: row.value}))
		}
		sleep(5 * time.Second)
		if len(w.started()) != 1 || w.file(a, "web/local/db") != "hi" {
			t.Errorf("starts %v, file %q; want 1 start and \"hi\"", w.started(), w.file(a, "web/local/db"))
		}
		w.finish(n, a)
	})
}

// Without the permission, paths resolve only inside the task directory.
func TestHostTemplateRequiresPermission(t *testing.T) {
	source := filepath.Join(t.TempDir(), "site.tpl")
	if err := os.WriteFile(source, []byte(`{{ env "NOMAD_TASK_NAME" }}, {{ file "`+source+`" | len }}`), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		permitted   bool
		file, event string
	}{{true, "web, ", "Started"}, {false, "no such file", "Not Restarting"}} {
		synctest.Test(t, func(t *testing.T) {
			w := newTestEnv(t)
			n := w.start(0, func(config *Config) { config.MachineFiles = c.permitted })
			a := w.putAlloc(testAlloc(1, cluster.JobTypeService, withTemplate(cluster.Template{SourcePath: source, DestPath: "local/site"}), "web"), nil)
			sleep(3 * time.Second)
			if got := w.file(a, "web/local/site"); !strings.Contains(got, c.file) {
				t.Errorf("permitted: %v: the file is %q, want %q", c.permitted, got, c.file)
			}
			if got := eventTypes(w.alloc(a.ID).TaskStates[0]); !strings.Contains(got, c.event) {
				t.Errorf("permitted: %v: the task's events are %s, want %q", c.permitted, got, c.event)
			}
			w.finish(n, a)
		})
	}
}

// The error explains the problem, and the start is not retried.
func TestInvalidTemplateSourceFails(t *testing.T) {
	dir := t.TempDir()
	for name, c := range map[string]struct {
		text []byte
		want string
	}{
		"program": {[]byte("\x7fELF\x00{{ x"), "is not a text file"},
		"long":    {make([]byte, render.MaxTemplateSize+1), "is larger than 4 MB"},
	} {
		source := filepath.Join(dir, name)
		if err := os.WriteFile(source, c.text, 0o600); err != nil {
			t.Fatal(err)
		}
		synctest.Test(t, func(t *testing.T) {
			w := newTestEnv(t)
			n := w.start(0, func(config *Config) { config.MachineFiles = true })
			a := w.putAlloc(testAlloc(1, cluster.JobTypeService, withTemplate(cluster.Template{SourcePath: source, DestPath: "local/x"}), "web"), nil)
			sleep(3 * time.Second)
			state := w.alloc(a.ID).TaskStates[0]
			if !slices.ContainsFunc(state.Events, func(e cluster.TaskEvent) bool { return strings.Contains(e.DisplayMessage(), c.want) }) || !state.Failed {
				t.Errorf("%s: got %+v, want a failure with %q", name, state, c.want)
			}
			w.finish(n, a)
		})
	}
}

// A thousand templates wait for changes with one request, and use little memory.
func TestManyTemplatesShareOneQuery(t *testing.T) {
	const tasks, each, limit = 50, 20, 5 << 20
	heap := map[int]uint64{}
	for _, count := range []int{0, each} {
		synctest.Test(t, func(t *testing.T) {
			w := newTmpfsTestEnv(t)
			w.store(variableLookup("shop/db", map[string]string{"password": "first"}))
			n := w.start(0)
			defer n.stop()
			var all []*cluster.Allocation
			for i := range tasks {
				all = append(all, w.putAlloc(testAlloc(byte(i+1), cluster.JobTypeService, func(j *cluster.Job) {
					for k := range count {
						withTemplate(cluster.Template{EmbeddedTmpl: `{{ with nomadVar "shop/db" }}{{ .password }}{{ end }}`, DestPath: "local/" + strconv.Itoa(k), ChangeMode: "noop"})(j)
					}
				}, "web"), nil))
			}
			sleep(time.Minute)
			w.mu.Lock()
			before := w.lookupCalls
			w.mu.Unlock()
			sleep(time.Hour)
			w.mu.Lock()
			req := w.lookupCalls - before
			w.mu.Unlock()
			if req != 0 || len(w.started()) != tasks {
				t.Errorf("%d tasks started, %d queries in an idle hour; want %d and 0", len(w.started()), req, tasks)
			}
			debug.FreeOSMemory()
			var m runtime.MemStats
			runtime.ReadMemStats(&m)
			heap[count] = m.HeapAlloc
			for _, a := range all {
				w.putAlloc(a, func(a *cluster.Allocation) { a.DesiredStatus = cluster.DesiredStop })
			}
			sleep(10 * time.Second)
		})
	}
	if heap[each] > heap[0]+limit {
		t.Errorf("%d templates take %d KB, want at most %d KB", tasks*each, (heap[each]-heap[0])>>10, limit>>10)
	}
}
