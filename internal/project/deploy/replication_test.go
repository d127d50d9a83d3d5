package deploy

import (
	"fmt"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/project"
)

// replicate applies the request's settings. A conversion onto block devices fails, and is canceled.
func (v *fakeVolume) replicate(request *cluster.Volume) {
	spec := request.ReplicationSpec
	if spec == nil {
		return
	}
	if v.ReplicationSpec != nil && spec.Replicas == 2 {
		next, _ := v.ReplicationSpec.Updated(*spec)
		spec = &next
	}
	v.ReplicationSpec, v.Replication, v.RequestedCapacityMinBytes = nil, nil, request.RequestedCapacityMinBytes
	if spec.Replicas == 1 {
		return
	}
	r := &cluster.Replication{Formatted: true, Primary: v.NodeID,
		Replicas: []cluster.Replica{{NodeID: v.NodeID, Status: cluster.ReplicaStatus{MountPath: "/data"}}}}
	if v.ReplicationSpec, v.Replication = spec, r; len(spec.Devices) > 0 {
		v.ReplicationSpec, v.Replication, v.RequestedCapacityMinBytes, v.ConversionFailure = nil, nil, 0, "the device has data"
	}
}

func shopWithExtension(settings string) string {
	return strings.Replace(dbAndWeb, "{data: {}}", "{data: {x-cluster: {"+settings+"}}}", 1)
}

func TestUpChangesReplication(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		f.deployShop()
		for _, step := range []struct {
			settings string
			changes  bool
			size     int64 // 0 for a local volume
			err      string
		}{
			{"replicas: 1, size: 1GB", false, 0, ""},
			{"replicas: 2, size: 1GB, devices: {a: /dev/sdb, b: /dev/sdb}", true, 0, "stays local and its tasks start again: the device has data"},
			{"replicas: 1", false, 0, ""},
			{"replicas: 2, size: 1GB", true, 1e9, ""},
			{`replicas: "2", size: 1000000000`, false, 1e9, ""},
			{"replicas: 2, size: 2GB", true, 2e9, ""},
			{"replicas: 2, size: 1GB", false, 2e9, ""},
			{"replicas: 2, size: 1GB, rebuild_after: 1h, cross_datacenter: false", true, 2e9, ""},
			{"replicas: 2, size: 1GB, cross_datacenter: true", true, 2e9, ""},
			{"replicas: 2, size: 1GB", false, 2e9, ""},
			{"replicas: 2, size: 1GB, cross_datacenter: false", true, 2e9, ""},
			{"replicas: 2, size: 1GB, cross_datacenter: false", false, 2e9, ""},
			{"", false, 2e9, ""},
			{"replicas: 1", true, 0, ""},
		} {
			f.write("compose.yaml", shopWithExtension(step.settings))
			run := f.newRun()
			plan, err := run.plan(project.Request{})
			f.must(err)
			for _, v := range plan.Volumes {
				if !v.CreateOn.IsZero() {
					t.Errorf("%s: the plan treats volume %s as new", step.settings, v.Name)
				}
			}
			if err := run.apply(plan); (err == nil) != (step.err == "") || !strings.Contains(fmt.Sprint(err), step.err) {
				t.Fatalf("%s: error = %v, want %q", step.settings, err, step.err)
			}
			v := f.volumes["shop_data"]
			if plan.HasChanges() != step.changes || v.RequestedCapacityMinBytes != step.size || (v.Replication != nil) != (step.size > 0) {
				t.Fatalf("%+v: changes = %v, volume = %+v", step, plan.HasChanges(), v.Volume)
			}
		}
	})
}

func TestUpAwaitsServiceThatConversionHasStopped(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		f.deployShop()
		f.write("compose.yaml", shopWithExtension("replicas: 2, size: 1GB"))
		run, db := f.newRun(), f.jobs["shop-db"]
		plan, err := run.plan(project.Request{})
		f.must(err)
		f.commit(func() {
			old := db.allocs[0]
			old.DesiredStatus, db.evalBlocked = cluster.DesiredStop, true
			f.exitLocked(old, cluster.ClientComplete)
			f.after(blockedTimeout/2, func() {
				db.evalBlocked = false
				f.placeLocked(db, old.group(), old.Name)
			})
		})
		f.must(run.apply(plan))
		f.commit(func() {
			if f.starts["shop-db"] != 2 {
				t.Error("up has returned before the database was started again")
			}
		})
	})
}

func TestUpWithdrawsAGrowth(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		f.deployShop()
		for _, step := range []struct {
			size string
			want int64
		}{{"2GB", 2e9}, {"200GB", 200e9}, {"20GB", 20e9}, {"1GB", 2e9}} {
			f.write("compose.yaml", shopWithExtension("replicas: 2, size: "+step.size))
			run := f.newRun()
			plan, err := run.plan(project.Request{})
			f.must(err)
			f.must(run.apply(plan))
			v := f.volumes["shop_data"]
			if v.CapacityBytes = 2e9; v.RequestedCapacityMinBytes != step.want { // no replica grows
				t.Fatalf("size %s: requested %d bytes, want %d", step.size, v.RequestedCapacityMinBytes, step.want)
			}
		}
	})
}

func TestUpWarnsOfAGrowthThatWaits(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		f.deployShop()
		for i, size := range []string{"2GB", "3GB", "3GB"} { // the fake volume has no secondary
			f.write("compose.yaml", shopWithExtension("replicas: 2, size: "+size))
			run := f.newRun()
			plan, err := run.plan(project.Request{})
			f.must(err)
			f.must(run.apply(plan))
			if output := fmt.Sprint(*plan, run.events); strings.Contains(output, "has not reached its new size") != (i > 0) {
				t.Errorf("step %d, size %s: want a warning only after the growth, got %s", i, size, output)
			}
			f.volumes["shop_data"].CapacityBytes = 2e9
		}
	})
}

func TestInvalidReplicationFailsThePlan(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		f.writeShop()
		for settings, want := range map[string]string{
			"replicas: 3, size: 1GB": "expected 2",
			"replicas: 2":            "has a fixed size",
			"replicas: 2, size: 20":  "at least 64MiB",
			"replicas: 2, size: 1GB": "without replicated volumes", // the fake servers do not colocate jobs
			"size: 1GB":              "add replicas: 2",
			"replica: 2":             "unknown key",
			"devices: [/dev/sdb]":    "a device for each",
		} {
			f.write("compose.yaml", shopWithExtension(settings))
			if _, err := f.newRun().plan(project.Request{}); !strings.Contains(fmt.Sprint(err), want) {
				t.Errorf("%s: error = %v, want one with %q", settings, err, want)
			}
		}
	})
}
