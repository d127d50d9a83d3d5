package container

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestMountPointsAreCreatedInReadOnlyMounts(t *testing.T) {
	system := newLayer(t, map[string]string{"src/file": "kept", "src/link": "->file", "src/dir/inner": "inner"})
	data := newLayer(t, map[string]string{"own": "volume"})
	v := Isolation{Box: &Spec{Root: newLayer(t, nil), Capabilities: DefaultCapabilities()}, Mounts: []Mount{
		{Source: system, Target: "/usr", ReadOnly: true},
		{Source: data, Target: "/usr/src/app/data"},
		{Source: filepath.Join(data, "own"), Target: "/usr/src/other"},
	}}
	got := runProbe(t, "", v, `read /usr/src/link , read /usr/src/dir/inner , read /usr/src/app/data/own , read /usr/src/other ,
		write /usr/src/app/data/new x , write /usr/src/new x , write /usr/src/file x , write /usr/src/dir/new x`)
	for command, want := range map[string]string{
		"read /usr/src/link": "kept", "read /usr/src/dir/inner": "inner", "read /usr/src/app/data/own": "volume", "read /usr/src/other": "volume",
		"write /usr/src/new x": "read-only", "write /usr/src/file x": "read-only", "write /usr/src/dir/new x": "read-only",
	} {
		if !strings.Contains(got[command], want) {
			t.Errorf("%s: %q, want %q", command, got[command], want)
		}
	}
	if _, err := os.Stat(filepath.Join(data, "new")); err != nil {
		t.Errorf("the volume is not writable: %v", err)
	}
	if _, err := os.Stat(filepath.Join(system, "src/app")); err == nil {
		t.Error("the mount point was created on the host")
	}
}

func TestNoExecMountRefusesPrograms(t *testing.T) {
	for _, noExec := range []bool{false, true} {
		v := newContainer(t, nil)
		v.Mounts = []Mount{{Source: newLayer(t, nil), Target: "/data", NoExec: noExec, NoSuid: true, NoDev: true}}
		if _, _, err := runContainer(t, "", v, Program{Command: "/data/bin/testprobe", Args: []string{"where"}}); (err != nil) != noExec {
			t.Errorf("with NoExec %v: %v, want an error only with NoExec", noExec, err)
		}
	}
}
