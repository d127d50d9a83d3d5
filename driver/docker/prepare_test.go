//go:build linux

package docker

import (
	"archive/tar"
	"bytes"
	"errors"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/client"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/driver/drivertest"
)

// allocContainers returns the names of all containers of the task's allocation.
func allocContainers(t *testing.T, d *Driver, task driver.Task) (names []string) {
	t.Helper()
	all, err := d.engine.api().ContainerList(t.Context(), client.ContainerListOptions{All: true,
		Filters: client.Filters{}.Add("label", labelAlloc+"="+task.AllocID.String())})
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range all.Items {
		names = append(names, c.Names...)
	}
	return names
}

// TestPreparedImage prepares a task that starts much later, when the registry is gone.
func TestPreparedImage(t *testing.T) {
	o := testOptions(sharedEngine(t))
	dir := t.TempDir()
	d := newTestDriver(t, Config{Options: o, Dir: dir})
	r := newImageServer(t)
	image := r.host() + "/team/app:1"
	exists := func() bool {
		_, err := d.engine.api().ImageInspect(t.Context(), image)
		if err != nil && !isNotFound(err) {
			t.Fatal(err)
		}
		return err == nil
	}
	clean := func(known bool) {
		t.Helper()
		if err := errors.Join(d.pulled.releaseUnknown(func(cluster.ID) bool { return known }), d.removeImages(t.Context(), time.Now().Add(time.Hour), time.Minute)); err != nil {
			t.Fatal(err)
		}
	}
	var msg []string
	task := pulledTask(t, d, r, "1")
	task.Config["force_pull"] = true
	if err := d.Prepare(t.Context(), task, func(text string) { msg = append(msg, text) }); err != nil {
		t.Fatal(err)
	}
	if !slices.Contains(msg, "pulling image "+image) {
		t.Errorf("notices = %q, want one about the pull", msg)
	}
	if left := allocContainers(t, d, task); len(left) != 0 {
		t.Errorf("remaining containers = %q, want none", left)
	}
	clean(true)
	d = newTestDriver(t, Config{Options: o, Dir: dir}) // simulate an agent restart
	clean(true)
	if !exists() {
		t.Fatal("the image of a prepared task was removed")
	}
	r.Close()
	runTask(t, d, task, nil)
	if err := d.Start(t.Context(), pulledTask(t, d, r, "2"), nil); err == nil {
		t.Error("the registry still responds")
	}
	if err := d.Destroy(t.Context(), task.ID); err != nil {
		t.Fatal(err)
	}
	clean(true)
	if exists() {
		t.Error("the image was not removed after the task")
	}

	r = newImageServer(t)
	image = r.host() + "/team/app:1"
	if err := d.Prepare(t.Context(), pulledTask(t, d, r, "1"), nil); err != nil || !exists() {
		t.Fatal(err)
	}
	clean(false)
	if exists() {
		t.Error("the image of an unknown allocation was not removed")
	}
	missing := pulledTask(t, d, r, "none")
	if before, err := d.Prepare(t.Context(), missing, nil), d.Start(t.Context(), missing, nil); !errors.Is(before, driver.ErrInvalid) || before.Error() != err.Error() {
		t.Errorf("missing image: Prepare = %v, Start = %v; want the same ErrInvalid", before, err)
	}
}

// TestPrepareChecksUser checks that names are looked up in the image, as the engine does at the
// start.
func TestPrepareChecksUser(t *testing.T) {
	d := newTestDriver(t, Config{Options: testOptions(sharedEngine(t)), Dir: t.TempDir()})
	for user, want := range map[string]string{"": "", "1000": "", "1000:100": "", "prober": "", "prober:probers": "", "keeper": `user "keeper" not found`, "0:keepers": `group "keepers" not found`} {
		task := probeTask(t, d, "serve")
		task.User = user
		err := d.Prepare(t.Context(), task, nil)
		if want == "" && err != nil || want != "" && (!errors.Is(err, driver.ErrInvalid) || !strings.Contains(err.Error(), want)) {
			t.Errorf("user %q: %v, want %q", user, err, want)
		}
		if err := d.Start(t.Context(), task, nil); (err == nil) != (want == "") {
			t.Errorf("user %q: Start = %v, want it to agree with Prepare", user, err)
		}
	}
}

// TestPrepareAlongsideRunningTask prepares a task whose port and volume are in use.
func TestPrepareAlongsideRunningTask(t *testing.T) {
	o := testOptions(sharedEngine(t))
	o.Volumes.Enabled = true
	node := randomID()
	d := newTestDriver(t, Config{Options: o, Dir: t.TempDir(), NodeID: node})
	older, task := probeTask(t, d, "serve"), probeTask(t, d, "serve")
	port := freePort(t)
	for _, one := range []*driver.Task{&older, &task} {
		one.NodeID = node
		one.Ports = []cluster.AllocatedPort{{Label: "http", HostIP: "127.0.0.1", Value: port, To: 80}}
		one.Config["ports"] = []any{"http"}
	}
	mustStart(t, d, older)
	missing := filepath.Join(t.TempDir(), "missing")
	volume := "volume-" + task.AllocID.String()
	task.Config["mount"] = []any{map[string]any{"type": "volume", "source": volume, "target": "/data"}}
	task.Config["volumes"] = []any{missing + ":/made"}
	if err := d.Prepare(t.Context(), task, nil); err != nil {
		t.Fatal(err)
	}
	if _, err := d.engine.api().VolumeInspect(t.Context(), volume, client.VolumeInspectOptions{}); !isNotFound(err) {
		t.Errorf("Prepare created the volume: %v", err)
	}
	if _, err := os.Stat(missing); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("Prepare created the directory: %v", err)
	}
	for name, value := range map[string]any{
		"mount":        []any{map[string]any{"type": "bind", "source": missing, "target": "/data"}},
		"work_dir":     "relative",
		"network_mode": "nowhere",
	} {
		streamErr := probeTask(t, d, "serve")
		streamErr.Config = maps.Clone(streamErr.Config)
		streamErr.Config[name] = value
		before, err := d.Prepare(t.Context(), streamErr, nil), d.Start(t.Context(), streamErr, nil)
		if before == nil || err == nil || before.Error() != err.Error() || errors.Is(before, driver.ErrInvalid) != errors.Is(err, driver.ErrInvalid) {
			t.Errorf("%s = %v: Prepare = %v, Start = %v; want the same error", name, value, before, err)
		}
	}
	unset := probeTask(t, d, "serve")
	unset.Config = maps.Clone(unset.Config)
	unset.Config["sysctl"] = map[string]any{"net.ipv4.none": "1"}
	if before, err := d.Prepare(t.Context(), unset, nil), d.Start(t.Context(), unset, nil); err == nil || before == nil || !strings.Contains(before.Error(), `has no sysctl "net.ipv4.none"`) {
		t.Errorf("unknown sysctl: Prepare = %v, Start = %v; want both to fail", before, err)
	}

	// A dry-run container left by a killed agent is replaced by the next one, or garbage collected.
	cancel := func() {
		t.Helper()
		c, ref, err := o.parseTask(task)
		if err != nil {
			t.Fatal(err)
		}
		create, err := d.prepareCreate(t.Context(), task, c, ref, "", nil)
		if err != nil {
			t.Fatal(err)
		}
		create.Name += "-trial"
		create.Config.Labels = map[string]string{labelAlloc: task.AllocID.String(), labelNode: node.String(), labelTrial: "true"}
		create.HostConfig.Mounts = nil
		if _, err := d.create(t.Context(), task, create); err != nil {
			t.Fatal(err)
		}
	}
	cancel()
	if err := d.Prepare(t.Context(), task, nil); err != nil {
		t.Error(err)
	}
	if left := allocContainers(t, d, task); len(left) != 0 {
		t.Errorf("remaining containers = %q, want none", left)
	}
	cancel()
	d.config.Options.GC.Dangling.CreationGrace = "1ns"
	if err := d.removeDangling(t.Context(), func(cluster.ID) bool { return true }); err != nil {
		t.Error(err)
	}
	if left := allocContainers(t, d, task); len(left) != 0 {
		t.Errorf("containers after cleanup = %q, want none", left)
	}
	if names := allocContainers(t, d, older); len(names) != 1 {
		t.Errorf("containers of the older allocation = %q, want 1", names)
	}
}

// TestPrepareChecksCommand checks that Prepare accepts exactly the commands that the engine can
// start.
func TestPrepareChecksCommand(t *testing.T) {
	o := testOptions(sharedEngine(t))
	d := newTestDriver(t, Config{Options: o, Dir: t.TempDir()})
	probe, err := os.ReadFile(drivertest.Probe(t))
	if err != nil {
		t.Fatal(err)
	}
	var files bytes.Buffer
	w := tar.NewWriter(&files)
	for _, h := range []tar.Header{
		{Name: "usr/bin/", Mode: 0o755}, {Name: "usr/bin/probe", Mode: 0o755}, {Name: "usr/bin/plain", Mode: 0o644}, {Name: "usr/bin/dir/", Mode: 0o755},
		{Name: "bin", Linkname: "usr/bin"}, {Name: "usr/bin/alias", Linkname: "../bin/./probe"}, {Name: "start", Linkname: "/bin/alias"},
		{Name: "lost", Linkname: "/bin/none"},
		{Name: "given", Linkname: "/local/program"}, {Name: "current", Linkname: "/shared"}, {Name: "shared/", Mode: 0o755},
	} {
		switch {
		case h.Linkname != "":
			h.Typeflag = tar.TypeSymlink
		case strings.HasSuffix(h.Name, "/"):
			h.Typeflag = tar.TypeDir
		default:
			h.Typeflag, h.Size = tar.TypeReg, int64(len(probe))
		}
		w.WriteHeader(&h)
		if h.Typeflag == tar.TypeReg {
			w.Write(probe)
		}
	}
	w.Close()
	const image = "cluster.test/links:1"
	result, err := d.engine.api().ImageImport(t.Context(), client.ImageImportSource{Source: &files, SourceName: "-"}, image, client.ImageImportOptions{})
	if err == nil {
		_, err = io.Copy(io.Discard, result)
		result.Close()
	}
	if err != nil {
		t.Fatal(err)
	}
	for _, test := range []struct {
		command, dir, path string
		good               bool
	}{
		{"/start", "", "", true},
		{"/usr/../bin/alias", "", "", true},
		{"probe", "", "/none:/bin", true},
		{"./probe", "/bin", "", true},
		{"/given", "", "", true},
		{"/current/program", "", "", true}, // covered by a volume
		{"program", "", "/bin:/local", true},
		{"/lost", "", "", false},
		{"none", "", "/none:/bin:/usr/bin", false},
		{"/bin/plain", "", "", false},
		{"/bin/dir", "", "", false},
	} {
		task := probeTask(t, d)
		if err := os.WriteFile(filepath.Join(task.LocalDir, "program"), probe, 0o755); err != nil {
			t.Fatal(err)
		}
		task.Config = map[string]any{"image": image, "command": test.command, "args": []any{"exit", "0"}, "volumes": []any{"local:/current"}}
		if test.dir != "" {
			task.Config["work_dir"] = test.dir
		}
		task.Env = map[string]string{"PATH": test.path}
		if test.path == "" {
			task.Env = nil
		}
		before := d.Prepare(t.Context(), task, nil)
		err := d.Start(t.Context(), task, nil)
		if (err == nil) != test.good {
			t.Errorf("%+v: Start = %v, want success = %v", test, err, test.good)
		}
		if (before == nil) != test.good || before != nil && (!errors.Is(before, driver.ErrInvalid) || !strings.Contains(before.Error(), `"`+test.command+`"`)) {
			t.Errorf("%+v: Prepare = %v, want success = %v", test, before, test.good)
		}
	}
}
