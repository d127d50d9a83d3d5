package work

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
)

// mountingDriver mounts its tasks' directories at other paths.
type mountingDriver struct{ driver.Driver }

func (mountingDriver) Mounts() driver.Mounts {
	return driver.Mounts{AllocDir: "/alloc", LocalDir: "/local", SecretsDir: "/secrets"}
}

// The payload is written to the configured path, and options are interpolated with the paths that
// the task sees.
func TestTaskSetup(t *testing.T) {
	for name, d := range map[string]driver.Driver{"on the node": nil, "mounted": mountingDriver{}} {
		t.Run(name, func(t *testing.T) {
			n := &Node{config: Config{AllocDir: t.TempDir()}}
			n.self.Store(&cluster.Node{ID: cluster.ID{9}, Name: "n1"})
			a := testAlloc(1, cluster.JobTypeBatch, func(j *cluster.Job) {
				j.Payload = []byte("hello")
				task := &j.TaskGroups[0].Tasks[0]
				task.DispatchPayload = &cluster.DispatchPayload{File: "${NOMAD_TASK_DIR}/in.txt"}
				task.Config = map[string]any{"command": "${NOMAD_TASK_DIR}/run"}
			}, "main")
			ready, err := n.setUpTask(t.Context(), allocRecord{Alloc: a, Tasks: []taskRecord{{TaskState: cluster.TaskState{Name: "main"}}}}, 0, "id", d, nil)
			if err != nil {
				t.Fatal(err)
			}
			task := ready.task
			if got, err := os.ReadFile(filepath.Join(task.LocalDir, "in.txt")); string(got) != "hello" {
				t.Errorf("the payload is %q: %v, want \"hello\"", got, err)
			}
			inside, onNode := task.LocalDir, any(nil)
			if d != nil {
				inside, onNode = "/local", task.LocalDir+"/run"
			}
			if task.Config["command"] != inside+"/run" || task.Env["NOMAD_TASK_DIR"] != inside || task.NodeConfig["command"] != onNode {
				t.Errorf("driver task = %+v, want task directory %v and node command %v", task, inside, onNode)
			}
		})
	}
}

func TestProjectCannotRedefineTheDirectoryThatItMounts(t *testing.T) {
	for _, c := range []struct {
		project, source string
		refused         bool
	}{{"shop", "${NOMAD_TASK_DIR}", true}, {"shop", "local", false}, {"", "${NOMAD_TASK_DIR}", false}} {
		n := &Node{config: Config{AllocDir: t.TempDir()}}
		n.self.Store(&cluster.Node{ID: cluster.ID{9}, Name: "n1"})
		a := testAlloc(1, cluster.JobTypeBatch, func(j *cluster.Job) {
			task := &j.TaskGroups[0].Tasks[0]
			j.Meta, task.Env = map[string]string{cluster.MetaComposeProject: c.project}, map[string]string{"NOMAD_TASK_DIR": "/etc"}
			task.Config = map[string]any{"volumes": []any{c.source + ":/mnt"}}
		}, "main")
		_, err := n.setUpTask(t.Context(), allocRecord{Alloc: a, Tasks: []taskRecord{{TaskState: cluster.TaskState{Name: "main"}}}}, 0, "id", mountingDriver{}, nil)
		if (err != nil) != c.refused {
			t.Errorf("%+v: %v", c, err)
		}
	}
}
