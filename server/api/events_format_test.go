package api

import (
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
)

// TestEventFormatting formats an allocation's events and skips repeats.
func TestEventFormatting(t *testing.T) {
	const alloc = `{"Allocation": {"ID": "8d3c1f7a-0000-4000-8000-000000000001", "Name": "web.app[0]", "NodeName": "n1", "DesiredStatus": %q, "ClientStatus": %q, "DesiredDescription": %q,
		"CreateIndex": 5, "ModifyIndex": %d, "DeploymentStatus": %s, "TaskStates": {"main": {"State": "running", "Events": [{"Type": "x", "Time": %d, "DisplayMessage": %q}]}}}}`
	instance := func(index int, desired, client, why, health, task string) string {
		return fmt.Sprintf(alloc, desired, client, why, index, health, index, task)
	}
	var formatter EventFormatter
	for _, c := range []struct{ topic, kind, payload, want string }{
		{"Job", "JobRegistered", `{"Job": {"ID": "web", "Version": 0}}`, "job web was registered"},
		{"Job", "JobRegistered", `{"Job": {"ID": "web", "Version": 2}}`, "job web was updated to version 2"},
		{"Job", "JobUpdated", `{"Job": {"ID": "web", "Version": 2, "Status": "running"}}`, ""},
		{"Allocation", "PlanResult", instance(5, "run", "pending", "", "null", ""), "web.app[0] on n1 (8d3c1f7a) was placed"},
		{"Allocation", "AllocationUpdated", instance(6, "run", "pending", "", "null", "Downloading image"), "web.app[0] on n1: task main: Downloading image"},
		{"Allocation", "AllocationUpdated", instance(7, "run", "running", "", "null", "Started"), "web.app[0] on n1 is running"},
		{"Allocation", "AllocationUpdated", instance(7, "run", "running", "", "null", "Started"), ""},
		{"Allocation", "AllocationUpdated", instance(8, "run", "running", "", `{"Healthy": true}`, "Started"), "web.app[0] on n1 is healthy"},
		{"Allocation", "AllocationUpdated", instance(9, "run", "running", "", `{"Healthy": true}`, "Restarting in 15s"), "web.app[0] on n1: task main: Restarting in 15s"},
		{"Allocation", "PlanResult", instance(10, "stop", "running", "node is drained", `{"Healthy": true}`, ""), "web.app[0] on n1 is stopping: node is drained"},
		{"Allocation", "AllocationUpdated", instance(11, "stop", "failed", "", `{"Healthy": true}`, "Exit code 3"), "web.app[0] on n1 has failed: Exit code 3"},
		{"Evaluation", "EvaluationUpdated", `{"Evaluation": {"JobID": "web", "Status": "complete"}}`, ""},
		{"Evaluation", "EvaluationUpdated", `{"Evaluation": {"JobID": "web", "FailedTGAllocs": {"app": {}}, "QueuedAllocations": {"app": 3}}}`,
			"job web: cannot place app (3): see `cluster why web`"},
		{"Node", "NodeDrain", `{"Node": {"Name": "n1", "Status": "ready", "Events": [{"Message": "Node drain strategy set", "CreateIndex": 1}]}}`, "node n1: Node drain strategy set"},
		{"Deployment", "DeploymentStatusUpdate", `{"Deployment": {"JobID": "web", "JobVersion": 2, "Status": "successful"}}`, "job web: version 2 was deployed successfully"},
		{"Service", "ServiceRegistration", `{"Service": {"ServiceName": "site", "Address": "192.0.2.1", "Port": 80}}`, "service site at 192.0.2.1:80 is failing its health checks"},
		{"Job", "JobRegistered", `{"Job": {"ID": "shop-db", "Meta": {"compose_project": "shop"}}}`, "shop/db was registered"},
		{"Service", "ServiceRegistration", `{"Service": {"JobID": "shop-db", "ServiceName": "shop-db", "Address": "192.0.2.1", "Passing": true}}`, "shop/db at 192.0.2.1 is healthy"},
		{"Service", "ServiceRegistration", `{"Service": {"JobID": "shop-db", "ServiceName": "sql", "Address": "192.0.2.1", "Passing": true}}`, "service sql at 192.0.2.1 is healthy"},
		{"Job", "JobRegistered", `{"Job": {"ID": "shop-db/backup-test-1", "ParentID": "shop-db"}}`, "backup test of shop/db was registered"},
		{"Evaluation", "EvaluationUpdated", `{"Evaluation": {"JobID": "shop-db/backup-test-1", "FailedTGAllocs": {"db": {}}}}`,
			"backup test of shop/db: cannot place db (1): see `cluster why shop-db/backup-test-1`"},
		{"Allocation", "PlanResult", `{"Allocation": {"JobID": "shop-db/backup-test-1", "Name": "shop-db/backup-test-1.db[0]", "NodeName": "n1", "ID": "8d3c1f7b-0000-4000-8000-000000000002"}}`,
			"backup test of shop/db on n1 (8d3c1f7b) was placed"},
		{"Namespace", "NamespaceDeleted", `{"Namespace": {}}`, "namespace k was deleted"},
		{"Certificate", "CertificateIssued", `{"Certificate": {"Ends": "2026-03-01T12:00:00Z"}}`, "certificate for k was issued and is valid until 2026-03-01"},
		{"Certificate", "CertificateFailed", `{"Certificate": {"Trouble": "no name server knows it", "Next": "2026-02-01T12:00:00Z"}}`,
			"certificate for k cannot be obtained: no name server knows it; next attempt on 2026-02-01 at 12:00 UTC"},
		{"Certificate", "CertificateFailed", `{"Certificate": {"Trouble": "no name server knows it", "Ends": "2026-03-01T12:00:00Z"}}`,
			"certificate for k cannot be renewed: no name server knows it: the current one is valid until 2026-03-01"},
		{"Stream", "EventsMissing", `{"Stream": {"Until": 4, "Reason": "so long ago"}}`, "some events are missing here: so long ago"},
		{"Moon", "MoonRose", `{"Moon": {}}`, "Moon k: MoonRose"},
	} {
		if got := formatter.Format(&Event{Topic: c.topic, Type: c.kind, Key: "k", Index: 1, Payload: json.RawMessage(c.payload)}).Text; got != c.want {
			t.Errorf("%s: %q, want %q", c.payload, got, c.want)
		}
	}
}

func TestEventFormatterMemoryIsBounded(t *testing.T) {
	var formatter EventFormatter
	for i := range maxRemembered + 10 {
		formatter.Format(&Event{Topic: "Job", Type: "JobRegistered", Key: strconv.Itoa(i), Payload: json.RawMessage(`{"Job":{"ID":"web"}}`)})
	}
	if n := len(formatter.lastText); n > 10 {
		t.Errorf("the formatter holds %d entries, want at most 10", n)
	}
}

func TestEventFormatterListsTheExitBeforeARestart(t *testing.T) {
	var formatter EventFormatter
	var events []cluster.TaskEventView
	report := func(status cluster.ClientStatus, typesAndMessages ...string) string {
		for pair := range slices.Chunk(typesAndMessages, 2) {
			events = append(events, cluster.TaskEventView{Type: pair[0], DisplayMessage: pair[1], Time: int64(len(events)+1) * int64(time.Minute)})
		}
		payload, err := json.Marshal(map[string]any{"Allocation": map[string]any{"Name": "web", "NodeName": "n1", "ClientStatus": status, "ModifyIndex": 2,
			"DesiredStatus": cluster.DesiredRun, "TaskStates": map[string]any{"main": map[string]any{"Events": events}}}})
		if err != nil {
			t.Fatal(err)
		}
		return formatter.Format(&Event{Topic: "Allocation", Payload: payload}).Text
	}
	for _, c := range [][2]string{
		{report(cluster.ClientRunning, "Terminated", "Exit Code: 9", "Started", "started"), "web on n1 is running"},
		{report(cluster.ClientRunning, "Terminated", "Exit Code: 42", "Restarting", "restarting in 1s"), "web on n1: task main: restarting in 1s (task main exited: Exit Code: 42)"},
		{report(cluster.ClientRunning, "Started", "started"), "web on n1: task main: started"},
		{report(cluster.ClientRunning, "Killing", "stopping", "Terminated", "Exit Code: 143", "Restarting", "requested"), "web on n1: task main: requested"},
		{report(cluster.ClientRunning, "Terminated", "Exit Code: 1"), "web on n1: task main: Exit Code: 1"},
		{report(cluster.ClientFailed, "Terminated", "Exit Code: 3", "Not Restarting", "no attempts left"), "web on n1 has failed: no attempts left (task main exited: Exit Code: 3)"},
	} {
		if c[0] != c[1] {
			t.Errorf("got %q, want %q", c[0], c[1])
		}
	}
}
