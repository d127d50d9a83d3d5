package buildjob

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
)

const testImage = "registry.example/team/shop:2"

// checkError fails the test unless err contains want, or is nil for an empty want.
func checkError(t *testing.T, name string, err error, want string) {
	t.Helper()
	if (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
		t.Errorf("%s: got the error %v, want %q", name, err, want)
	}
}

func testJob(t *testing.T, request Request, rules *cluster.NamespaceCapabilities, memoryLeftMB int) (*cluster.Namespace, *cluster.Job) {
	t.Helper()
	ns := &cluster.Namespace{Name: "team", Quota: "small", Capabilities: rules}
	request.Architecture, request.NodePool = "arm64", cluster.DefaultNodePool
	job, err := Spec{Request: request, ID: JobID(testImage, [4]byte{1}), Image: testImage, Namespace: ns, MemoryLeftMB: memoryLeftMB}.Job()
	if err != nil {
		t.Fatal(err)
	}
	return ns, job
}

func TestRequestCheck(t *testing.T) {
	for request, want := range map[Request]string{
		{}: "",
		{Architecture: "arm64", NetworkMode: NetworkHost, MemoryMB: maxAmount, Timeout: MaxTimeout}: "",
		{Architecture: "${node.class}"}: "invalid architecture",
		{NetworkMode: "bridge"}:         "invalid network mode",
		{Timeout: -1}:                   "invalid timeout",
		{Timeout: MaxTimeout + 1}:       "invalid timeout",
		{CPU: -1}:                       "invalid CPU reservation",
		{CPULimit: -1}:                  "invalid CPU limit",
		{MemoryMB: maxAmount + 1}:       "invalid memory limit",
		{MemoryMB: 20, MemoryMaxMB: 10}: "below the reservation",
		{DiskMB: -1}:                    "invalid disk limit",
	} {
		checkError(t, fmt.Sprintf("%+v", request), request.Check(), want)
	}
}

func TestJobID(t *testing.T) {
	if id := JobID(testImage, [4]byte{0x0a, 0x1b, 0x2c, 0x3d}); id != "shop/build-0a1b2c3d" {
		t.Errorf("JobID = %q, want shop/build-0a1b2c3d", id)
	}
	long := "docker.io/library/" + strings.Repeat("a", 200) + ":1"
	if id := JobID(long, [4]byte{}); len(id) != cluster.MaxNameLength || !IsJobID(id, long) {
		t.Errorf("JobID of a long name = %q, want a valid ID of the maximum length", id)
	}
}

func TestBuildsMatchesOnlyTheRepository(t *testing.T) {
	_, job := testJob(t, Request{}, nil, -1)
	for image, want := range map[string]bool{testImage: true, "registry.example/team/shop:3": true,
		"docker.io/library/shop:2": false, "registry.example/team/shop2:2": false} {
		if Builds(job, image) != want {
			t.Errorf("Builds(%s) = %v, want %v", image, !want, want)
		}
	}
	if job.TaskGroups[0].Tasks[0].Driver = "docker"; Builds(job, testImage) {
		t.Error("a job of another driver counts as a build")
	}
}

func TestJobLimits(t *testing.T) {
	for _, tc := range []struct {
		name         string
		request      Request
		memoryLeftMB int
		want         string // CPU, memory and config
	}{
		{"defaults", Request{}, -1, "500 256 map[memory_burst:true]"},
		{"limit", Request{MemoryMaxMB: 700}, -1, "500 256 map[memory_limit:700]"},
		{"limit and reservation", Request{MemoryMB: 64, MemoryMaxMB: 700}, -1, "500 64 map[memory_limit:700]"},
		{"limit under a quota", Request{MemoryMaxMB: 700}, 5000, "500 700 map[]"},
		{"large quota", Request{}, 5000, "500 1024 map[]"},
		{"small quota", Request{}, 300, "500 300 map[]"},
		{"exhausted quota", Request{}, 0, "500 128 map[]"},
		{"explicit", Request{CPU: 900, CPULimit: 150, MemoryMB: 64, DiskMB: 10, NetworkMode: NetworkNone, Timeout: time.Millisecond}, -1,
			"900 64 map[cpu_limit:150 disk_limit:10 network_mode:none timeout_seconds:1]"},
	} {
		_, job := testJob(t, tc.request, nil, tc.memoryLeftMB)
		task := job.TaskGroups[0].Tasks[0]
		if got := fmt.Sprint(task.Resources.CPU, task.Resources.MemoryMB, task.Config); got != tc.want || Architecture(job) != "arm64" {
			t.Errorf("%s: got %s for %s, want %s for arm64", tc.name, got, Architecture(job), tc.want)
		}
	}
}

func TestQuotaForbidsAnUnreservedMemoryLimit(t *testing.T) {
	ns, job := testJob(t, Request{MemoryMaxMB: 700}, nil, -1)
	checkError(t, "without a quota", Admit(ns, job, false), "")
	checkError(t, "with a quota", Admit(ns, job, true), "sets memory_limit")
}

func TestAdmit(t *testing.T) {
	type rules = cluster.NamespaceCapabilities
	noHost := rules{DisabledNetworkModes: []string{"host"}}
	for _, tc := range []struct {
		name    string
		rules   rules
		network string
		config  map[string]any // replaces that of the task, as in a job written by hand
		want    string
	}{
		{name: "no rules", network: NetworkHost},
		{name: "other driver banned", rules: rules{DisabledTaskDrivers: []string{"raw_exec"}}},
		{name: "docker banned", rules: rules{DisabledTaskDrivers: []string{"docker"}}, want: "disabled_task_drivers"},
		{name: "build banned", rules: rules{DisabledTaskDrivers: []string{"b*"}}, want: "disabled_task_drivers"},
		{name: "only docker enabled", rules: rules{EnabledTaskDrivers: []string{"docker"}}, want: "enabled_task_drivers"},
		{name: "build enabled", rules: rules{EnabledTaskDrivers: []string{Driver}}},
		{name: "own network, host banned", rules: noHost},
		{name: "no network, host banned", rules: noHost, network: NetworkNone},
		{name: "host banned", rules: noHost, network: NetworkHost, want: `network mode "host"`},
		{name: "host in a bridge group", rules: noHost, config: map[string]any{"Network_Mode": []any{"host"}}, want: `network mode "host"`},
		{name: "burst under a quota", config: map[string]any{"Memory_Burst": "true"}, want: `quota "small" limits the memory`},
	} {
		ns, job := testJob(t, Request{NetworkMode: tc.network}, &tc.rules, 1000)
		if tc.config != nil {
			job.TaskGroups[0].Tasks[0].Config = tc.config
		}
		checkError(t, tc.name, Admit(ns, job, true), tc.want)
	}
}
