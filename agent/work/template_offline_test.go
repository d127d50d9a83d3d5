package work

import (
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/cluster"
)

const serviceTemplate = `{{ range nomadService "db" }}{{ .Address }}:{{ .Port }}{{ end }}`

func serviceAt(address string) (cluster.Lookup, *cluster.LookupResult) {
	return cluster.Lookup{Kind: cluster.LookupService, Name: "db"},
		&cluster.LookupResult{Services: []*cluster.ServiceRegistration{{ID: "1", ServiceName: "db", Address: address, Port: 5432}}}
}

// losePower stops the agent and its tasks, and empties the secrets directory of the task "web".
func (e *testEnv) losePower(n *testAgent, a *cluster.Allocation) {
	e.t.Helper()
	n.stop()
	e.reboot("after the power loss")
	if err := n.node.allocDir(a.ID).UnmountSecrets("web"); err != nil {
		e.t.Fatal(err)
	}
}

func TestTaskWithoutSecretsRestartsWithoutServers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		n := w.start(0)
		w.store(serviceAt("10.0.0.1"))
		a := w.putAlloc(testAlloc(1, cluster.JobTypeService, withTemplate(cluster.Template{
			EmbeddedTmpl: serviceTemplate, DestPath: "secrets/db.conf", ChangeMode: "restart"}), "web"), nil)
		sleep(3 * time.Second)
		w.losePower(n, a)
		w.setDown(true)
		n = w.start(0)
		sleep(time.Minute)
		if got := w.file(a, "web/secrets/db.conf"); len(w.running()) != 1 || got != "10.0.0.1:5432" {
			t.Errorf("running: %v, with the file %q; want 1 task and 10.0.0.1:5432", w.running(), got)
		}
		if waiting := n.node.WaitingForServers(); len(waiting) != 0 {
			t.Errorf("waiting: %q, want none", waiting)
		}
		w.store(serviceAt("10.0.0.2"))
		w.setDown(false)
		sleep(2 * time.Minute)
		if got := w.file(a, "web/secrets/db.conf"); got != "10.0.0.2:5432" {
			t.Errorf("after the servers returned the file is %q, want 10.0.0.2:5432", got)
		}
		w.finish(n, a)
	})
}

func TestRebootPrefersCurrentLookups(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		n := w.start(0)
		w.store(serviceAt("10.0.0.1"))
		a := w.putAlloc(testAlloc(1, cluster.JobTypeService, withTemplate(cluster.Template{
			EmbeddedTmpl: serviceTemplate, DestPath: "local/db.conf", Once: true}), "web"), nil)
		sleep(3 * time.Second)
		w.losePower(n, a)
		w.store(serviceAt("10.0.0.2"))
		n = w.start(0)
		sleep(time.Minute)
		if got := w.file(a, "web/local/db.conf"); len(w.started()) != 2 || got != "10.0.0.2:5432" {
			t.Errorf("starts %v, file %q; want 2 starts and 10.0.0.2:5432", w.started(), got)
		}
		w.finish(n, a)
	})
}

func TestTaskWithSecretsWaitsForServers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		n := w.start(0)
		w.store(serviceAt("10.0.0.1"))
		w.store(variableLookup("shop/db", map[string]string{"password": "hunter2"}))
		a := w.putAlloc(testAlloc(1, cluster.JobTypeService, withTemplate(cluster.Template{
			EmbeddedTmpl: serviceTemplate + `{{ with nomadVar "shop/db" }}{{ .password }}{{ end }}`, DestPath: "secrets/db.conf"}), "web"), nil)
		sleep(3 * time.Second)
		w.losePower(n, a)
		err := filepath.WalkDir(w.dir, func(name string, entry fs.DirEntry, err error) error {
			if err != nil || !entry.Type().IsRegular() {
				return err
			}
			text, err := os.ReadFile(name)
			if strings.Contains(string(text), "hunter2") {
				t.Errorf("the secret is in %s", name)
			}
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
		w.setDown(true)
		n = w.start(0)
		sleep(time.Minute)
		waiting := n.node.WaitingForServers()
		if len(w.running()) != 0 || len(waiting) != 1 || !strings.Contains(waiting[0], `variable "shop/db"`) || !strings.Contains(waiting[0], `Task "web"`) {
			t.Errorf("running: %v; waiting: %q, want none running and web waiting for shop/db", w.running(), waiting)
		}
		w.setDown(false)
		sleep(2 * time.Minute)
		if waiting := n.node.WaitingForServers(); len(w.running()) != 1 || len(waiting) != 0 {
			t.Errorf("after the servers returned, running: %v; waiting: %q; want 1 running, none waiting", w.running(), waiting)
		}
		w.finish(n, a)
	})
}
