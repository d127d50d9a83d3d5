// This file tests service registrations.

package nomadapi

import (
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"
)

// runService runs a job whose health check fails, and returns its only registration. Nomad lists
// such registrations too.
func runService(t *testing.T, client *api.Client, id string) *api.ServiceRegistration {
	t.Helper()
	job := counterJob(id)
	job.TaskGroups[0].Services[0].Checks = []api.ServiceCheck{{Type: "tcp", Interval: time.Second, Timeout: time.Second}}
	if _, _, err := client.Jobs().Register(job, nil); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { client.Jobs().Deregister(id, true, nil) })
	waitRunning(t, client, id)
	registered, _, err := client.Services().Get(id, nil)
	if err != nil || len(registered) != 1 {
		t.Fatalf("read service: %+v, %v; want 1 registration", registered, err)
	}
	return registered[0]
}

func TestDeleteServiceRegistration(t *testing.T) {
	client := connect(t)
	r := runService(t, client, "deregistered")
	if meta, err := client.Services().Delete(r.ServiceName, r.ID, nil); err != nil || meta.LastIndex <= r.ModifyIndex {
		t.Fatalf("delete: %+v, %v; want a higher index", meta, err)
	}
	if left, _, err := client.Services().Get(r.ServiceName, nil); err != nil || len(left) != 0 {
		t.Errorf("after the deletion: %+v, %v; want none", left, err)
	}
	if alloc := waitRunning(t, client, r.JobID); alloc.ID != r.AllocID || alloc.DesiredStatus != api.AllocDesiredStatusRun {
		t.Errorf("the allocation is %+v, want it to keep running", alloc)
	}
	if _, err := client.Services().Delete(r.ServiceName, r.ID, nil); err == nil || !strings.Contains(err.Error(), "service registration not found") {
		t.Errorf("a second deletion: %v, want not found", err)
	}
}

func TestCLIDeletesServiceRegistration(t *testing.T) {
	r := runService(t, connect(t), "deregistered-by-cli")
	wantText(t, nomad(t, "service", "info", "-verbose", r.ServiceName), r.ID)
	wantText(t, nomad(t, "service", "delete", r.ServiceName, r.ID), "Successfully deleted service registration")
	wantText(t, nomadFails(t, "service", "info", r.ServiceName), "No service registrations with prefix")
	wantText(t, nomadFails(t, "service", "delete", r.ServiceName, r.ID), "service registration not found")
}
