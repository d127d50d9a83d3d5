package nomadapi

import (
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"
)

// writeFile writes a temporary file and returns its path.
func writeFile(t *testing.T, name string, content []byte) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), name)
	if err := os.WriteFile(path, content, 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func writeJobFile(t *testing.T, job *api.Job) string {
	t.Helper()
	text, err := json.Marshal(map[string]any{"Job": job})
	if err != nil {
		t.Fatal(err)
	}
	return writeFile(t, "job.json", text)
}

// runWithCanary starts a job with two allocations, a canary and a scaling policy, and returns it
// with a change that replaces the allocations.
func runWithCanary(t *testing.T, client *api.Client) (changed *api.Job, alloc *api.Allocation) {
	t.Helper()
	job := quietJob(t, "service")
	g := job.TaskGroups[0]
	g.Count, g.Scaling = new(2), &api.ScalingPolicy{Min: new(int64(1)), Max: new(int64(3))}
	g.Update = &api.UpdateStrategy{Canary: new(1), MinHealthyTime: new(time.Millisecond)}
	submitJob(t, client, job)
	alloc = waitRunning(t, client, *job.ID)
	g.Tasks[0].Env = map[string]string{"V": "2"}
	return job, alloc
}

func TestPlanAndJobDetails(t *testing.T) {
	client := connect(t)
	job, alloc := runWithCanary(t, client)
	plan, _, err := client.Jobs().Plan(job, true, nil)
	if err != nil {
		t.Fatal(err)
	}
	if got := *plan.Annotations.DesiredTGUpdates["app"]; got != (api.DesiredUpdates{Canary: 1, Ignore: 2}) || plan.Annotations.PreemptedAllocs != nil {
		t.Errorf("plan: %+v, preempted %#v; want 1 canary, 2 ignored and no preemption", got, plan.Annotations.PreemptedAllocs)
	}
	stored, _, err := client.Jobs().Info(*job.ID, nil)
	if err != nil {
		t.Fatal(err)
	}
	policy := stored.TaskGroups[0].Scaling
	if want := map[string]string{"Namespace": "default", "Job": *job.ID, "Group": "app"}; !maps.Equal(policy.Target, want) || policy.CreateIndex == 0 {
		t.Errorf("scaling policy: %+v, want the target %v", policy, want)
	}
	if _, _, err := client.Scaling().GetPolicy(policy.ID, nil); err != nil {
		t.Errorf("read the policy by its ID: %v", err)
	}
	if *alloc.Job.ModifyIndex == 0 {
		t.Error("the allocation's job has no modify index")
	}
	for _, event := range alloc.TaskStates["main"].Events {
		if event.Details == nil {
			t.Errorf("event %q has no details", event.Type)
		}
	}
}

func TestCLIPlanAndJobDetails(t *testing.T) {
	job, _ := runWithCanary(t, connect(t))
	out := nomadFails(t, "job", "plan", "-json", writeJobFile(t, job)) // exits with 1 if there are changes
	wantText(t, out, "(1 canary, 2 ignore)")
	if strings.Contains(out, "Preemptions") {
		t.Error(out)
	}
	wantText(t, nomad(t, "job", "inspect", "-t", "{{(index .TaskGroups 0).Scaling.Target}}", *job.ID), "Group:app Job:"+*job.ID)
}

// createVolume creates a dynamic host volume, and deletes it when the test ends.
func createVolume(t *testing.T, client *api.Client) *api.HostVolume {
	t.Helper()
	created, _, err := client.HostVolumes().Create(&api.HostVolumeCreateRequest{Volume: &api.HostVolume{Name: *quietJob(t, "").ID, PluginID: "mkdir",
		RequestedCapabilities: []*api.HostVolumeCapability{{AccessMode: "single-node-writer", AttachmentMode: "file-system"}}}}, nil)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { client.HostVolumes().Delete(&api.HostVolumeDeleteRequest{ID: created.Volume.ID}, nil) })
	return created.Volume
}

func TestNodeDetails(t *testing.T) {
	client := connect(t)
	volume := createVolume(t, client)
	node, _, err := client.Nodes().Info(volume.NodeID, nil)
	if err != nil {
		t.Fatal(err)
	}
	if networks := node.NodeResources.Networks; node.HostVolumes[volume.Name] == nil || len(networks) == 0 || networks[0].IP == "" || networks[0].Mode != "host" {
		t.Errorf("volumes %v, networks %v; want the volume and a host network", node.HostVolumes, networks)
	}
	if stubs, _, err := client.Nodes().PrefixList(node.ID); err != nil || len(stubs) != 1 || stubs[0].Version != node.Attributes["nomad.version"] {
		t.Errorf("list nodes: %+v, %v; want one node with its Nomad version", stubs, err)
	}
	if keys, _, err := client.Keyring().List(nil); err != nil || len(keys) == 0 {
		t.Errorf("root keys: %v, %v; want at least 1", keys, err)
	}
}

func TestCLINodeAndVolumeDetails(t *testing.T) {
	client := connect(t)
	volume := createVolume(t, client)
	node, _, err := client.Nodes().Info(volume.NodeID, nil)
	if err != nil {
		t.Fatal(err)
	}
	wantText(t, nomad(t, "node", "status", "-verbose"), " "+node.Attributes["nomad.version"]+" ")
	wantText(t, nomad(t, "node", "status", "-t", "{{.HostVolumes}} {{(index .NodeResources.Networks 0).Mode}}", node.ID), volume.Name, " host")
	nomad(t, "volume", "create", "-detach", writeFile(t, "volume.hcl", fmt.Appendf(nil, `type = "host"
		id = %q
		name = %q
		plugin_id = "mkdir"
		capability {
			access_mode = "single-node-multi-writer"
			attachment_mode = "file-system"
		}`, volume.ID, volume.Name)))
	wantText(t, nomad(t, "volume", "status", "-type", "host", "-t", "{{(index .RequestedCapabilities 0).AccessMode}}", volume.ID), "single-node-multi-writer")
	wantText(t, nomad(t, "operator", "root", "keyring", "list"), "active")
}

func TestOIDCMethodNeedsNoRedirectURIs(t *testing.T) {
	methods := connect(t).ACLAuthMethods()
	method, _, err := methods.Create(&api.ACLAuthMethod{Name: "no-redirects", Type: "OIDC", TokenLocality: "local", MaxTokenTTL: time.Minute,
		Config: &api.ACLAuthMethodConfig{OIDCDiscoveryURL: "https://127.0.0.1:1", OIDCClientID: "cluster"}}, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer methods.Delete(method.Name, nil)
	if method.TokenNameFormat != "${auth_method_type}-${auth_method_name}" {
		t.Errorf("token name format %q, want the default", method.TokenNameFormat)
	}
}

func TestCLICreatesOIDCMethodWithoutRedirectURIs(t *testing.T) {
	config := writeFile(t, "config.json", []byte(`{"OIDCDiscoveryURL": "https://127.0.0.1:1", "OIDCClientID": "cluster"}`))
	out := nomad(t, "acl", "auth-method", "create", "-name", "no-redirects", "-type", "OIDC", "-token-locality", "local", "-max-token-ttl", "1m", "-config", "@"+config)
	wantText(t, out, "${auth_method_type}-${auth_method_name}")
	nomad(t, "acl", "auth-method", "delete", "no-redirects")
}

// temporaryToken creates an ACL token, and deletes it when the test ends.
func temporaryToken(t *testing.T, client *api.Client) string {
	t.Helper()
	token, _, err := client.ACLTokens().Create(&api.ACLToken{Type: "management"}, nil)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { client.ACLTokens().Delete(token.AccessorID, nil) })
	return token.SecretID
}

// wantSignIn opens a link as a browser would, and checks that it sets the token's cookie.
func wantSignIn(t *testing.T, link, secret string) {
	t.Helper()
	response, err := http.Get(link)
	if err != nil {
		t.Fatal(err)
	}
	response.Body.Close()
	if cookies := response.Cookies(); len(cookies) != 1 || cookies[0].Value != secret {
		t.Errorf("%s: %s, %d cookies; want one with the token", link, response.Status, len(cookies))
	}
}

func TestOneTimeTokenSignsInToUI(t *testing.T) {
	client := connect(t)
	secret := temporaryToken(t, client)
	once, _, err := client.ACLTokens().UpsertOneTimeToken(&api.WriteOptions{AuthToken: secret})
	if err != nil {
		t.Fatal(err)
	}
	wantSignIn(t, client.Address()+"/?ott="+once.OneTimeSecretID, secret)
}

func TestCLIOpensUISignedIn(t *testing.T) {
	secret := temporaryToken(t, connect(t))
	out := nomad(t, "ui", "-authenticate", "-show-url", "-token", secret)
	wantSignIn(t, strings.Fields(out[strings.Index(out, "http://"):])[0], secret)
}

func TestMonitorShowsRequests(t *testing.T) {
	client := connect(t)
	frames, errs := client.Agent().Monitor(t.Context().Done(), &api.QueryOptions{Params: map[string]string{"log_level": "debug"}})
	client.Status().Leader()
	for timeout := time.After(waitTimeout); ; {
		select {
		case frame := <-frames:
			if strings.Contains(string(frame.Data), "[DEBUG] request complete: method=GET path=/v1/status/leader") {
				return
			}
		case err := <-errs:
			t.Fatal(err)
		case <-timeout:
			t.Fatal("the request was not logged")
		}
	}
}

func TestCLIMonitorShowsRequests(t *testing.T) {
	client := connect(t)
	waitForLine(t, "[DEBUG] request complete", func() { client.Status().Leader() }, "monitor", "-log-level", "debug")
}

// jobStatus is the part of a job's status that the tests check. Nomad's client has no type for it.
type jobStatus struct {
	ID     string
	Allocs []struct{ ID, ClientStatus string }
}

func TestJobStatuses(t *testing.T) {
	client := connect(t)
	job := quietJob(t, "batch")
	submitJob(t, client, job)
	var statuses []jobStatus
	query := &api.QueryOptions{Filter: fmt.Sprintf("ID == %q", *job.ID), PerPage: 1, WaitTime: 10 * time.Second}
	for begin := time.Now(); len(statuses) != 1 || len(statuses[0].Allocs) != 1 || statuses[0].Allocs[0].ClientStatus != "running"; {
		meta, err := client.Raw().Query("/v1/jobs/statuses", &statuses, query)
		if err != nil || time.Since(begin) > waitTimeout {
			t.Fatalf("timed out with the statuses %+v, %v", statuses, err)
		}
		query.WaitIndex = meta.LastIndex
	}
	var named []jobStatus
	if _, err := client.Raw().Write("/v1/jobs/statuses", api.JobStatusesRequest{Jobs: []api.NamespacedID{{ID: *job.ID}}}, &named, nil); err != nil || len(named) != 1 || named[0].ID != *job.ID {
		t.Errorf("by name: %+v, %v; want that job", named, err)
	}
}

func TestCLIReadsJobStatuses(t *testing.T) {
	client := connect(t)
	job := quietJob(t, "batch")
	submitJob(t, client, job)
	alloc := waitRunning(t, client, *job.ID)
	wantText(t, nomad(t, "operator", "api", "/v1/jobs/statuses?filter="+url.QueryEscape(fmt.Sprintf("ID == %q", *job.ID))), alloc.ID)
	post := nomadCommand(t, "operator", "api", "-X", "POST", "/v1/jobs/statuses")
	post.Stdin = strings.NewReader(fmt.Sprintf(`{"Jobs": [{"ID": %q}]}`, *job.ID))
	if out, err := post.CombinedOutput(); err != nil || !strings.Contains(string(out), alloc.ID) {
		t.Errorf("%v: %s, want the allocation's ID", err, out)
	}
}
