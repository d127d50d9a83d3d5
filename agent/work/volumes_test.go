package work

import (
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/cluster"
)

// A node reports its volumes in a form that servers of every release keep, and does not start if
// one is missing.
func TestHostVolumesAreReported(t *testing.T) {
	w := newTestEnv(t)
	dir := t.TempDir()
	volumes := []cluster.HostVolume{{Name: "data", Path: dir}, {Name: "media", Path: dir, ReadOnly: true}}
	config := Config{Dir: w.dir + "/client", AllocDir: w.dir + "/alloc", NodeID: cluster.ID{9}, Control: &testAgent{testEnv: w}, Volumes: volumes}
	n, err := Open(config)
	if err != nil {
		t.Fatal(err)
	}
	reported := n.Self().HostVolumes()
	if len(reported) != 2 || reported["data"] != volumes[0] || reported["media"] != volumes[1] {
		t.Errorf("reported volumes = %v, want data and media", reported)
	}
	config.Volumes = append(config.Volumes, cluster.HostVolume{Name: "disk", Path: filepath.Join(dir, "unmounted")})
	if _, err = Open(config); err == nil || !strings.Contains(err.Error(), `open host volume "disk": `) || !strings.Contains(err.Error(), "does not exist on this host") {
		t.Errorf("missing directory: Open = %v, want \"does not exist on this host\"", err)
	}
	if entries, err := os.ReadDir(dir); err != nil || len(entries) > 0 {
		t.Errorf("the missing directory was created: %v %v", entries, err)
	}
}

func (ta *testAgent) Attaches() error { return nil }

// dataJob makes the job the single writer of the volume "data".
func dataJob(j *cluster.Job) {
	g := &j.TaskGroups[0]
	g.Volumes = map[string]*cluster.VolumeRequest{"v": {Name: "v", Type: "host", Source: "data", AccessMode: "single-node-writer"}}
	g.Tasks[0].VolumeMounts = []cluster.VolumeMount{{Volume: "v", Destination: "${NOMAD_TASK_DIR}/data"}}
}

// A single-writer volume belongs to one allocation, of any job, until that is done. Then the oldest
// waiting one gets it.
func TestSingleWriterAccessIsExclusive(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		w.scripts["a"] = func(int) taskScript { return taskScript{ignoresSignals: true} }
		dir := t.TempDir()
		n := w.start(0, func(c *Config) { c.Volumes = []cluster.HostVolume{{Name: "data", Path: dir}} })
		defer n.stop()
		var all []*cluster.Allocation
		for number := range byte(3) {
			a := testAlloc(number+1, "service", dataJob, string('a'+rune(number)))
			job := *a.Job
			job.ID = "job-" + string('a'+rune(number))
			a.Job = &job
			all = append(all, w.putAlloc(a, func(a *cluster.Allocation) { a.CreateIndex = uint64(number) + 1 }))
			sleep(time.Second)
		}
		start := func(want ...string) {
			t.Helper()
			sleep(3 * time.Second)
			if got := w.running(); !slices.Equal(got, want) {
				t.Fatalf("there run %v, want %v", got, want)
			}
		}
		id := func(i int) string { return taskID(all[i].ID, string('a'+rune(i)), 1) }
		start(id(0))
		events := taskState(t, w.alloc(all[1].ID), "b").Events
		if last := events[len(events)-1]; last.Details == nil || !strings.HasPrefix(last.Details.Message, `volume "data" is in use by allocation `) {
			t.Errorf("events of the waiting task = %+v, want \"in use\" last", events)
		}
		w.putAlloc(all[0], func(a *cluster.Allocation) { a.DesiredStatus = cluster.DesiredStop })
		start(id(0)) // it is slow to stop
		sleep(time.Minute)
		start(id(1))
		w.putAlloc(all[1], func(a *cluster.Allocation) { a.DesiredStatus = cluster.DesiredStop })
		start(id(2))
	})
}

// A volume created for a single writer is exclusive even for jobs that do not request that.
func TestSingleWriterVolumeOverridesJob(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		n := w.start(0, func(c *Config) { c.VolumeDir = w.dir + "/volumes" })
		defer n.stop()
		for i, access := range []string{"single-node-writer", "single-node-multi-writer"} {
			name := "data" + strconv.Itoa(i)
			n.makeVolume(cluster.Volume{ID: cluster.ID{byte(i) + 7}, Namespace: "default", Name: name, RequestedCapabilities: []cluster.VolumeCapability{{AccessMode: access}}})
			for k := range byte(2) {
				number := byte(i)*2 + k + 1
				a := testAlloc(number, "service", func(j *cluster.Job) {
					dataJob(j)
					j.TaskGroups[0].Volumes["v"] = &cluster.VolumeRequest{Name: "v", Type: "host", Source: name}
				}, string('a'+rune(number)))
				job := *a.Job
				job.ID = "job-" + strconv.Itoa(int(number))
				a.Job, a.CreateIndex = &job, uint64(number)
				w.putAlloc(a, func(*cluster.Allocation) {})
				sleep(time.Second)
			}
		}
		sleep(3 * time.Second)
		if got := w.running(); len(got) != 3 {
			t.Errorf("running = %v, want one and two", got)
		}
	})
}
