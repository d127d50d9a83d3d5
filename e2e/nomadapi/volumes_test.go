package nomadapi

import (
	"slices"
	"testing"

	"github.com/hashicorp/nomad/api"
)

func TestHostVolumes(t *testing.T) {
	client := connect(t)
	volumes, jobs := client.HostVolumes(), client.Jobs()
	name := uniqueName("data")
	wanted := &api.HostVolume{Name: name, PluginID: "mkdir", NodePool: "default", RequestedCapacityMinBytes: 1 << 20, Parameters: map[string]string{"mode": "0750"},
		Constraints:           []*api.Constraint{{LTarget: "${attr.kernel.name}", RTarget: "linux", Operand: "="}},
		RequestedCapabilities: []*api.HostVolumeCapability{{AttachmentMode: "file-system", AccessMode: "single-node-writer"}}}
	created, meta, err := volumes.Create(&api.HostVolumeCreateRequest{Volume: wanted}, nil)
	wantComplete(t, "create", created, err)
	made := created.Volume
	t.Cleanup(func() { volumes.Delete(&api.HostVolumeDeleteRequest{ID: made.ID}, nil) })
	if made.State != api.HostVolumeStateReady || made.NodeID == "" || made.HostPath == "" || made.Namespace != "default" || made.CreateIndex == 0 || meta.LastIndex == 0 {
		t.Fatalf("volume = %+v at index %d, want it ready on a node", made, meta.LastIndex)
	}
	if again, _, err := volumes.Create(&api.HostVolumeCreateRequest{Volume: wanted}, nil); err != nil || again.Volume.ID != made.ID {
		t.Errorf("create again: %+v, %v; want the same volume", again, err)
	}

	directory, _, err := volumes.Register(&api.HostVolumeRegisterRequest{Volume: &api.HostVolume{Name: uniqueName("media"), NodeID: made.NodeID, HostPath: t.TempDir()}}, nil)
	wantComplete(t, "register", directory, err)
	list, _, err := volumes.List(&api.HostVolumeListRequest{NodeID: made.NodeID}, &api.QueryOptions{Prefix: directory.Volume.ID[:8]})
	if err != nil || len(list) != 1 || list[0].ID != directory.Volume.ID || list[0].State != api.HostVolumeStateReady {
		t.Errorf("list: %+v, %v; want the registered volume", list, err)
	}
	if _, _, err := volumes.Delete(&api.HostVolumeDeleteRequest{ID: directory.Volume.ID, Force: true}, nil); err != nil {
		t.Errorf("delete the registered volume: %v", err)
	}
	_, _, err = volumes.Get(directory.Volume.ID, nil)
	wantError(t, "read what was deleted", err, 404, "not found")

	job := counterJob(uniqueName("volumes"))
	job.TaskGroups[0].Volumes = map[string]*api.VolumeRequest{"data": {Name: "data", Type: "host", Source: name, Sticky: true}}
	job.TaskGroups[0].Tasks[0].VolumeMounts = []*api.VolumeMount{{Volume: new("data"), Destination: new("${NOMAD_TASK_DIR}/data")}}
	if _, _, err := jobs.Register(job, nil); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { jobs.Deregister(*job.ID, true, nil) })
	alloc := waitRunning(t, client, *job.ID)
	read, _, err := volumes.Get(made.ID, nil)
	wantComplete(t, "read", read, err)
	if len(read.Allocations) != 1 || read.Allocations[0].ID != alloc.ID {
		t.Errorf("the volume's allocations = %+v, want the running one", read.Allocations)
	}
	claims := client.TaskGroupHostVolumeClaims()
	bound, _, err := claims.List(&api.TaskGroupHostVolumeClaimsListRequest{JobID: *job.ID, TaskGroup: "app", VolumeName: name}, nil)
	if err != nil || len(bound) != 1 || bound[0].AllocID != alloc.ID || bound[0].VolumeID != made.ID {
		t.Fatalf("claims: %+v, %v; want the allocation's", bound, err)
	}
	_, _, err = volumes.Delete(&api.HostVolumeDeleteRequest{ID: made.ID}, nil)
	wantError(t, "delete what is in use", err, 400, "stop the job first")
	if _, err := claims.Delete(bound[0].ID, nil); err != nil {
		t.Errorf("delete claim: %v", err)
	}
	if all, _, err := claims.List(nil, nil); err != nil || slices.ContainsFunc(all, func(c *api.TaskGroupHostVolumeClaim) bool { return c.ID == bound[0].ID }) {
		t.Errorf("claims after the deletion = %+v, %v; want that claim gone", all, err)
	}
}
