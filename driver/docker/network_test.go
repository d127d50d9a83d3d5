//go:build linux

package docker

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/client"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/driver/drivertest"
)

func TestHostsAndResolvConf(t *testing.T) {
	for extra, want := range map[string]string{
		"db:10.0.0.1": "10.0.0.1\tdb\n", "db=10.0.0.1": "10.0.0.1\tdb\n", "db:::1": "::1\tdb\n", "db:[fd00::1]": "fd00::1\tdb\n", "host.docker.internal:host-gateway": "169.254.1.1\thost.docker.internal\n",
		"db": "", "db:": "", ":10.0.0.1": "", "db:other": "", "a b:10.0.0.1": "", "a\n1.1.1.1 b:10.0.0.1": "",
	} {
		if got, err := hostLines([]string{extra}); got != want || (err == nil) != (want != "") {
			t.Errorf("%q: %q, %v, want %q", extra, got, err, want)
		}
	}
	const base = "nameserver 169.254.1.1\nsearch example.org\noptions ndots:2\n"
	for _, test := range []struct {
		c    taskConfig
		want string
	}{
		{taskConfig{}, base},
		{taskConfig{DNSServers: []string{"10.0.0.1", "10.0.0.2"}}, "search example.org\noptions ndots:2\nnameserver 10.0.0.1\nnameserver 10.0.0.2\n"},
		{taskConfig{DNSSearch: []string{"a", "b"}, DNSOptions: []string{"rotate", "ndots:1"}}, "nameserver 169.254.1.1\nsearch a b\noptions rotate ndots:1\n"},
	} {
		if got := test.c.dns().Rewrite(base); got != test.want {
			t.Errorf("got %+v\n%s\nwant \n%s", test.c, got, test.want)
		}
	}
}

// networkTask returns a task in an allocation network that lasts until the test ends.
func networkTask(t *testing.T, d *Driver, args ...string) driver.Task {
	t.Helper()
	task := drivertest.Task(t, "web")
	setProbeCommand(&task, args...)
	task.Network = driver.Network{Hostname: "web-1", Hosts: filepath.Join(task.AllocDir, "hosts"), Resolv: filepath.Join(task.AllocDir, "resolv")}
	for path, text := range map[string]string{task.Network.Hosts: "127.0.0.1 localhost\n", task.Network.Resolv: "nameserver 169.254.1.1\n"} {
		if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
		defer cancel()
		if err := errors.Join(d.Destroy(ctx, task.ID), d.Disband(ctx, task.AllocID)); err != nil {
			t.Error(err)
		}
	})
	task.Network.Namespace = drivertest.Namespace(t)
	return task
}

// A task's DNS options apply in the allocation's network too, and options that cannot apply are
// reported.
func TestOptionsInAllocNetwork(t *testing.T) {
	d := newTestDriver(t, Config{Options: testOptions(sharedEngine(t)), Dir: t.TempDir()})
	task := networkTask(t, d, "network")
	task.Ports = []cluster.AllocatedPort{{Label: "http", Value: 20000, To: 80}, {Label: "admin", Value: 20001}}
	maps.Copy(task.Config, map[string]any{"hostname": "other", "dns_servers": []any{"10.0.0.9"}, "extra_hosts": []any{"db:10.0.0.8"}, "ports": []any{"http", "admin"}, "port_map": []any{map[string]any{"http": "80"}}})
	var notices []string
	if err := d.Start(t.Context(), task, func(text string) { notices = append(notices, text) }); err != nil {
		t.Fatal(err)
	}
	if exit, err := d.Wait(t.Context(), task.ID); err != nil || !exit.Successful() {
		t.Errorf("got %+v, %v; want success", exit, err)
	}
	for _, want := range []string{`"Hostname":"web-1"`, `"Hosts":"127.0.0.1 localhost\n10.0.0.8\tdb\n"`, `"Resolv":"nameserver 10.0.0.9\n"`} {
		if got := drivertest.Output(t, task, "stdout"); !strings.Contains(got, want) {
			t.Errorf("output = %s, want %s", got, want)
		}
	}
	if len(notices) != 1 || !strings.Contains(notices[0], `set hostname = "other" in the network block`) {
		t.Errorf("notices = %q, want one about the host name", notices)
	}
	for option, value := range map[string]any{"port_map": []any{map[string]any{"admin": "81"}}, "extra_hosts": []any{"db"}} {
		wrong := task
		setProbeCommand(&wrong, "network")
		wrong.ID, wrong.Config[option] = task.ID+"1", value
		if err := d.Start(t.Context(), wrong, nil); !errors.Is(err, driver.ErrInvalid) || !strings.Contains(err.Error(), option) {
			t.Errorf("%s = %v: %v, want ErrInvalid", option, value, err)
		}
	}
	// The task's network_mode takes precedence over the allocation's network.
	own := task
	setProbeCommand(&own, "network")
	own.ID, own.Config["network_mode"], own.Config["hostname"] = task.ID+"2", "none", "own"
	mustStart(t, d, own)
	if _, err := d.Wait(t.Context(), own.ID); err != nil || !strings.Contains(drivertest.Output(t, own, "stdout"), `"Hostname":"own"`) {
		t.Errorf("%v: %s, want the task's own host name", err, drivertest.Output(t, own, "stdout"))
	}
	if err := d.Destroy(t.Context(), own.ID); err != nil {
		t.Error(err)
	}
}

// If the pause container dies, the next start recreates it in the same network.
func TestPauseContainerIsRecreated(t *testing.T) {
	d := newTestDriver(t, Config{Options: testOptions(sharedEngine(t)), Dir: t.TempDir()})
	task := networkTask(t, d, "network")
	if err := d.Prepare(t.Context(), task, nil); err != nil {
		t.Fatal(err)
	}
	before := ""
	for attempt, end := range []func(id string) error{
		func(string) error { return nil },
		func(id string) error {
			stop := 30
			_, err := d.engine.api().ContainerStop(t.Context(), id, client.ContainerStopOptions{Timeout: &stop})
			if left, err := d.inspect(t.Context(), id); err != nil || left.State.ExitCode != 0 {
				t.Errorf("after the stop signal, the task exited with %+v, %v; want code 0", left.State, err)
			}
			return err
		},
		func(id string) error { return d.remove(t.Context(), id) },
	} {
		if err := end(pauseContainerName(task.AllocID)); err != nil {
			t.Fatal(err)
		}
		task.ID = fmt.Sprintf("%s/web/%d", task.AllocID, attempt)
		mustStart(t, d, task)
		if exit, err := d.Wait(t.Context(), task.ID); err != nil || !exit.Successful() {
			t.Errorf("got %+v, %v; want success", exit, err)
		}
		lines := strings.Split(strings.TrimSpace(drivertest.Output(t, task, "stdout")), "\n")
		if now := lines[len(lines)-1]; len(lines) != attempt+1 || before != "" && now != before {
			t.Errorf("start %d: network = %s, want the same as before, %s", attempt, now, before)
		} else {
			before = now
		}
	}
	gone := task
	gone.ID, gone.Network.Namespace = task.ID+"1", task.Network.Hosts
	if err := d.Start(t.Context(), gone, nil); err == nil || errors.Is(err, driver.ErrInvalid) || !strings.Contains(err.Error(), "mount --make-rshared") {
		t.Errorf("invalid network namespace: error = %v, want a retryable one with a remedy", err)
	}
}

// Only the pause containers of unknown allocations are removed.
func TestDanglingPauseContainersAreRemoved(t *testing.T) {
	o := testOptions(sharedEngine(t))
	o.GC.Dangling.CreationGrace = "1ns"
	d := newTestDriver(t, Config{Options: o, Dir: t.TempDir(), NodeID: cluster.ID{1, 2, 3}})
	lost, kept := networkTask(t, d, "exit", "0"), networkTask(t, d, "exit", "0")
	for _, task := range []*driver.Task{&lost, &kept} {
		task.NodeID = d.config.NodeID
		if err := d.ensurePauseContainer(t.Context(), *task); err != nil {
			t.Fatal(err)
		}
	}
	if err := d.removeDangling(t.Context(), func(alloc cluster.ID) bool { return alloc == kept.AllocID }); err != nil {
		t.Fatal(err)
	}
	if _, err := d.inspect(t.Context(), pauseContainerName(lost.AllocID)); !isNotFound(err) {
		t.Errorf("pause container of the unknown allocation: %v, want not found", err)
	}
	if found, err := d.inspect(t.Context(), pauseContainerName(kept.AllocID)); err != nil || !found.State.Running {
		t.Errorf("pause container of the known allocation: %v, want it running", err)
	}
}

// Every extra_hosts entry must produce exactly one line, or be rejected.
func FuzzHostLines(f *testing.F) {
	for _, text := range []string{"db:10.0.0.1", "db=::1", "db:[::1]", "host:host-gateway", "a\n1.1.1.1 b:1.1.1.1", "a:fe80::1%eth0\nx", ":", ""} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		lines, err := hostLines([]string{text})
		if err != nil {
			return
		}
		if fields := strings.Fields(lines); len(fields) != 2 || strings.Count(lines, "\n") != 1 || !strings.HasSuffix(lines, "\n") {
			t.Errorf("got %q becomes %q, want one line with two fields", text, lines)
		}
	})
}

func TestLineBreakInNameOptionIsRefused(t *testing.T) {
	const injected = "a\nnameserver 192.0.2.9"
	for option, value := range map[string]any{
		"hostname": injected, "extra_hosts": []any{injected + ":192.0.2.1"},
		"dns_servers": []any{injected}, "dns_search_domains": []any{injected}, "dns_options": []any{injected},
	} {
		_, err := Options{}.decodeTask(driver.Task{Name: "web", Config: map[string]any{"image": "app", option: value}})
		if !errors.Is(err, driver.ErrInvalid) || !strings.Contains(err.Error(), option) || strings.Contains(err.Error(), "\n") {
			t.Errorf("%s: got %v, want a one-line ErrInvalid", option, err)
		}
	}
}
