package nomadapi

import (
	"bytes"
	"encoding/base64"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"
)

// The tests in this file use one agent. The script machines/nomad_operator.txt has the same routes
// with Nomad's command line and several agents.

func TestAutopilot(t *testing.T) {
	operator := connect(t).Operator()
	health, _, err := operator.AutopilotServerHealth(nil)
	if err != nil || !health.Healthy || len(health.Servers) != 1 || health.Leader != health.Servers[0].ID || health.Servers[0].SerfStatus != "alive" || health.Servers[0].LastIndex == 0 {
		t.Errorf("health: %+v, %v; want one healthy leader", health, err)
	}
	config, _, err := operator.AutopilotGetConfiguration(nil)
	if err != nil || !config.CleanupDeadServers {
		t.Fatalf("configuration: %+v, %v; want CleanupDeadServers", config, err)
	}
	config.ServerStabilizationTime = 3 * time.Second
	for _, want := range []bool{true, false} { // the first write changes the index
		if got, _, err := operator.AutopilotCASConfiguration(config, nil); err != nil || got != want {
			t.Errorf("check-and-set: got %v and %v, want %v", got, err, want)
		}
	}
	stored, _, err := operator.AutopilotGetConfiguration(nil)
	if err != nil || stored.ServerStabilizationTime != 3*time.Second || stored.ModifyIndex <= config.ModifyIndex {
		t.Errorf("stored: %+v, %v; want the new stabilization time", stored, err)
	}
	config.EnableRedundancyZones = true
	if _, err := operator.AutopilotSetConfiguration(config, nil); err == nil || !strings.Contains(err.Error(), "400") {
		t.Errorf("an Enterprise setting: %v, want status 400", err)
	}
}

func TestAgentServersAndForceLeave(t *testing.T) {
	agent := connect(t).Agent()
	servers, err := agent.Servers()
	if err != nil || len(servers) != 1 {
		t.Fatalf("servers: %v, %v; want 1", servers, err)
	}
	if err := agent.SetServers(servers); err != nil {
		t.Error(err)
	}
	members, err := agent.Members()
	if err != nil {
		t.Fatal(err)
	}
	for name, want := range map[string]string{members.Members[0].Name: "it is alive", "nope": "Unknown server"} {
		if err := agent.ForceLeave(name); err == nil || !strings.Contains(err.Error(), "400") || !strings.Contains(err.Error(), want) {
			t.Errorf("force-leave %s: got %v, want %q", name, err, want)
		}
	}
}

func TestGossipKeyring(t *testing.T) {
	agent := connect(t).Agent()
	before, err := agent.ListKeys()
	if err != nil || len(before.Keys) != 1 || before.NumNodes != 1 {
		t.Fatalf("list: %+v, %v; want 1 key on 1 node", before, err)
	}
	old, key := slices.Collect(maps.Keys(before.Keys))[0], base64.StdEncoding.EncodeToString(bytes.Repeat([]byte{7}, 32))
	if _, err := agent.InstallKey("c2hvcnQ="); err == nil || !strings.Contains(err.Error(), "expected 32 bytes") {
		t.Errorf("install a short key: %v, want \"expected 32 bytes\"", err)
	}
	if got, err := agent.InstallKey(key); err != nil || len(got.Keys) != 2 {
		t.Fatalf("install: %+v, %v; want 2 keys", got, err)
	}
	if _, err := agent.UseKey(key); err != nil {
		t.Fatal(err)
	}
	if got, err := agent.RemoveKey(old); err != nil || len(got.Keys) != 1 || got.Keys[key] > 1 || got.Keys[old] != 0 {
		t.Errorf("remove: %+v, %v; want only the new key", got, err)
	}
	if _, err := agent.RemoveKey(key); err == nil || !strings.Contains(err.Error(), "primary key") {
		t.Errorf("remove the last key: %v, want an error about the primary key", err)
	}
}

func TestHostDataAndProfiles(t *testing.T) {
	client := connect(t)
	agent := client.Agent()
	for _, server := range []string{"", "leader"} {
		host, err := agent.Host(server, "", nil)
		if err != nil || host.AgentID == "" || !strings.HasPrefix(host.HostData.OS, "Linux") || host.HostData.Disk["/"].DiskMB == 0 || len(host.HostData.Network) == 0 {
			t.Errorf("host of %q: %+v, %v; want its OS, disks and networks", server, host, err)
		}
	}
	const gzipMagic = "\x1f\x8b"
	if got, err := agent.CPUProfile(api.PprofOptions{Seconds: 1}, nil); err != nil || !bytes.HasPrefix(got, []byte(gzipMagic)) {
		t.Errorf("CPU profile: %.20q, %v; want gzip data", got, err)
	}
	if got, err := agent.Trace(api.PprofOptions{ServerID: "leader"}, nil); err != nil || !bytes.HasPrefix(got, []byte("go 1.")) {
		t.Errorf("trace: %.20q, %v; want a Go trace", got, err)
	}
	if got, err := agent.Lookup("goroutine", api.PprofOptions{Debug: 1}, nil); err != nil || !bytes.Contains(got, []byte("hashicorp/raft")) {
		t.Errorf("goroutines: %.20q, %v; want Raft's goroutines", got, err)
	}
	if _, err := agent.Lookup("invalid", api.PprofOptions{}, nil); err == nil || !strings.Contains(err.Error(), "404") {
		t.Errorf("an unknown profile: %v, want status 404", err)
	}

	policy := &api.ACLPolicy{Name: "debug-operator", Rules: `agent { policy = "write" }` + "\n" + `operator { policy = "write" }`}
	if _, err := client.ACLPolicies().Upsert(policy, nil); err != nil {
		t.Fatal(err)
	}
	defer client.ACLPolicies().Delete(policy.Name, nil)
	token, _, err := client.ACLTokens().Create(&api.ACLToken{Type: "client", Policies: []string{policy.Name}}, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer client.ACLTokens().Delete(token.AccessorID, nil)
	if _, err := agent.Lookup("heap", api.PprofOptions{}, &api.QueryOptions{AuthToken: token.SecretID}); err == nil || !strings.Contains(err.Error(), "403") {
		t.Errorf("a profile without a management token: %v, want status 403", err)
	}
}
