package agent

import (
	"bytes"
	"context"
	"crypto/rand"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/driver/docker"
	"github.com/cluster/cluster/driver/drivertest"
	"github.com/cluster/cluster/driver/rawexec"
	"github.com/cluster/cluster/internal/testhost"
)

// A container and a process in one allocation reach each other at 127.0.0.1.
func TestContainerAndProcessShareNetwork(t *testing.T) {
	t.Parallel()
	testhost.NeedsNamespaces(t)
	if exec.Command("docker", "version").Run() != nil {
		t.Skip("Docker Engine is not running")
	}
	engine, err := docker.New(docker.Config{Options: docker.DefaultOptions(), Dir: t.TempDir()})
	if err != nil {
		t.Fatal(err)
	}
	node := newTestNode(t, testNodeConfig{Options: rawexec.Options{Enabled: true}})
	for _, d := range []driver.NetworkJoiner{engine, node} {
		if err := d.Networks(); err != nil {
			t.Fatal(err)
		}
	}
	probe := drivertest.Probe(t)
	image := "cluster.test/group:" + strings.ToLower(rand.Text())
	archive, err := exec.Command("tar", "-c", "-C", filepath.Dir(probe), filepath.Base(probe)).Output()
	if err != nil {
		t.Fatal(err)
	}
	load := exec.Command("docker", "import", "-", image)
	load.Stdin = bytes.NewReader(archive)
	if out, err := load.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	t.Cleanup(func() { exec.Command("docker", "rmi", image).Run() })

	first := drivertest.Task(t, "container")
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
		defer cancel()
		if err := engine.Disband(ctx, first.AllocID); err != nil {
			t.Error(err)
		}
	})
	namespace := drivertest.Namespace(t)
	task := func(d driver.Driver, name string, args ...any) driver.Task {
		task := drivertest.Task(t, name)
		task.AllocID, task.ID, task.Network = first.AllocID, first.AllocID.String()+"/"+name+"/0", driver.Network{Namespace: namespace, Hostname: "both"}
		task.Config = map[string]any{"command": probe, "args": args}
		if d == driver.Driver(engine) {
			task.Config["image"], task.Config["command"] = image, "/probe"
		}
		t.Cleanup(func() {
			ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
			defer cancel()
			if err := d.Destroy(ctx, task.ID); err != nil {
				t.Error(err)
			}
		})
		if err := d.Start(t.Context(), task, nil); err != nil {
			t.Fatal(err)
		}
		return task
	}
	task(engine, "container", "listen", "127.0.0.1:81")
	task(node, "process", "listen", "127.0.0.1:82")
	for port, d := range map[string]driver.Driver{"81": node, "82": engine} {
		caller := task(d, "ask"+port, "ask", "127.0.0.1:"+port)
		exit, err := d.Wait(t.Context(), caller.ID)
		if out := drivertest.Output(t, caller, "stdout"); err != nil || !exit.Successful() || out != "hello\n" {
			t.Errorf("port %s: response %q, exit %+v, %v; want \"hello\"", port, out, exit, err)
		}
	}
}
