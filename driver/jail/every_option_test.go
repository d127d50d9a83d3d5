//go:build linux

package jail

import (
	"os"
	"path/filepath"
	"reflect"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver/drivertest"
	"github.com/cluster/cluster/driver/internal/optiontest"
	"github.com/cluster/cluster/driver/rawexec"
)

// isolatingProcesses claims to support containers.
type isolatingProcesses struct{ rawexec.Processes }

func (isolatingProcesses) Boxes() error { return nil }

func TestEveryOptionHasAnEffectOrIsReported(t *testing.T) {
	task := drivertest.Task(t, "web")
	task.Ports = []cluster.AllocatedPort{{Label: "sample", Value: 20000}}
	for _, name := range []string{"java", "base", "sample"} {
		if err := os.WriteFile(filepath.Join(task.LocalDir, name), []byte("#!/bin/sh\necho 'openjdk version \"21\"'\n"), 0o755); err != nil {
			t.Fatal(err)
		}
	}
	t.Setenv("PATH", task.LocalDir)
	_, noKVM := os.Stat("/dev/kvm")
	cases := map[string]optiontest.Case{
		"work_dir": {Value: `"/local"`}, "pid_mode": {Value: `"host"`}, "ipc_mode": {Value: `"host"`},
		"cap_add": {Value: `["chown"]`}, "cap_drop": {Value: `["chown"]`}, "unveil": {Value: `["r:/var"]`},
		"jar_path": {With: `"class": "", "jar_path": "base"`}, "drive_interface": {Value: `"virtio"`},
		"accelerator": {Value: `"kvm"`, Refused: noKVM != nil},
	}
	base := map[string]string{Exec: `"command": "base"`, Exec2: `"command": "base"`, Java: `"class": "Base"`, Qemu: `"image_path": "base", "emulator": "base"`}
	for _, name := range Names {
		t.Run(name, func(t *testing.T) {
			d := New(Config{Name: name, Options: DefaultOptions(), Processes: isolatingProcesses{}})
			d.config.Options.UnveilByTask = true
			var schema reflect.Type
			parseConfig(name, func(into any) error { schema = reflect.TypeOf(into).Elem(); return nil })
			optiontest.Walk(t, optiontest.Options(schema), base[name], cases, func(config map[string]any) (o optiontest.Outcome) {
				task.Config = config
				o.Effect, o.Err = d.buildProcess(t.Context(), task)
				return o
			})
		})
	}
}
