// This file tests Git projects and registry logins in a cluster that is being upgraded from 0.4.0.

package e2e

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/e2e/fleet"
	"github.com/cluster/cluster/internal/testhost"
	"github.com/cluster/cluster/server/api"
)

// edition returns a Compose project whose service differs for each name.
func edition(name string) map[string]string {
	return map[string]string{"deploy/compose.yaml": sleeperService + "    environment: { EDITION: " + name + " }\n"}
}

// lead makes a server the leader.
func (c *gitCluster) lead(t *testing.T, name string) {
	t.Helper()
	waitUntil(t, "the leader "+name, func(ctx context.Context) error {
		leader, err := c.Leader(ctx)
		if err != nil || leader.Name == name {
			return err
		}
		peers, _ := leader.CLI(ctx, "operator", "raft", "list-peers")
		for line := range strings.Lines(peers) {
			if columns := strings.Fields(line); len(columns) > 1 && columns[0] == name {
				_, err = leader.CLI(ctx, "operator", "raft", "transfer-leadership", "-peer-id", columns[1])
			}
		}
		return fmt.Errorf("%s is the leader: %v", leader.Name, err)
	})
}

// placeOn makes one node the only eligible one, for runs too.
func (c *gitCluster) placeOn(t *testing.T, name string) {
	for _, n := range c.Nodes() {
		if n.Running() {
			c.cli(t, "node", "eligibility", map[bool]string{true: "-enable", false: "-disable"}[n.Name == name], n.Name)
		}
	}
}

func (c *gitCluster) upgrade(t *testing.T, name string) {
	c.cli(t, "upgrade", "-node", name, binaries.cluster)
	mustSucceed(t, c.Named(name).Ready(t.Context()))
}

// footprint describes what neither an upgrade nor a poll may change.
func (p *gitProject) footprint(t *testing.T) string {
	t.Helper()
	p.poll(t)
	project := p.read(t)
	allocs, _, err := p.client().JobAllocations(t.Context(), p.name+"-app", false, api.Query{})
	mustSucceed(t, err)
	text := fmt.Sprintf("%s; last run %s; versions %v", project.Sync, project.Runs[0].ID, p.versions(t))
	for _, a := range allocs {
		if a.ClientStatus == cluster.ClientRunning {
			text += fmt.Sprintf("; allocation %s started at %v", a.ID, a.TaskStates["app"].StartedAt)
		}
	}
	return text
}

// TestProjectFromGitSurvivesUpgrade upgrades the servers a and b, and works under both versions before c follows.
func TestProjectFromGitSurvivesUpgrade(t *testing.T) {
	testhost.Slow(t)
	c := startGitClusterOf(t, "0.4.0", map[string]fleet.Role{"a": fleet.Both, "b": fleet.Both, "c": fleet.Both})
	add := func(name, monitor string) *gitProject {
		files := edition("first")
		files["deploy/compose.yaml"] = strings.Replace(files["deploy/compose.yaml"], "monitor: 1s", "monitor: "+monitor, 1)
		p, commit := c.addProject(t, name, api.ProjectSettings{Images: api.ImageUpdatePolicy{Mode: api.ImagesNotify}}, files)
		p.expectRun(t, commit, api.RunSucceeded)
		p.webhookSecret = "" // 0.4.0 refuses webhooks from other hosts
		return p
	}
	deployed, reverted, failed, p := add("deployed", "2s"), add("reverted", "1s"), add("failed", "1s"), add("busy", "1s")
	shortMonitor := add("short", "1s")
	reverted.expectRun(t, reverted.deploy(t, "second", edition("second")), api.RunSucceeded)
	c.cli(t, "project", "rollback", "-yes", reverted.name)
	crashing := map[string]string{"deploy/compose.yaml": strings.Replace(sleeperService, "sleep 3600", "cat /missing", 1)}
	failed.expectRun(t, failed.deploy(t, "crashes", crashing), api.RunRolledBack)
	footprints := map[*gitProject]string{deployed: deployed.footprint(t), reverted: reverted.footprint(t), failed: failed.footprint(t),
		shortMonitor: shortMonitor.footprint(t)}
	expectNoChange := func(step string) {
		t.Helper()
		for project, want := range footprints {
			if got := project.footprint(t); got != want || !strings.Contains(got, "allocation") {
				t.Errorf("%s, project %s is\n%s, want\n%s", step, project.name, got, want)
			}
		}
	}
	expectNoLogin := func(node, want string) {
		t.Helper()
		if err := c.logIn(t, node); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("login on node %s: %v, want %q", node, err, want)
		}
	}
	// syncs deploys one commit, and has two rejected as a whole.
	syncs := func(name string) {
		t.Helper()
		before := p.versions(t)
		p.expectRun(t, p.deploy(t, name, edition(name)), api.RunSucceeded)
		for want, service := range map[string]string{"privileged": "image: GITHOST:5000/base:1.0, privileged: true", "absent": "image: GITHOST:5000/base:absent"} {
			files := edition(name + want)
			files["deploy/compose.yaml"] += "  last: {" + service + ", command: sleep 3600, depends_on: [app]}\n"
			if run := p.expectRun(t, p.deploy(t, want, files), api.RunRejected); !strings.Contains(run.Message, want) {
				t.Errorf("the rejection does not name %q: %s", want, run.Message)
			}
		}
		p.expectRun(t, p.deploy(t, "undo", edition(name)), api.RunSucceeded)
		p.expectNewVersions(t, before, "app", 1)
	}

	c.upgrade(t, "a")
	c.upgrade(t, "b")
	c.lead(t, "c")
	c.placeOn(t, "a")
	expectNoLogin("a", "a server runs a version that does not support them")
	syncs("old-leader-new-node")
	expectNoChange("under the old leader")

	c.lead(t, "b")
	c.placeOn(t, "c")
	expectNoLogin("a", "does not support this feature")
	if _, err := c.Named("b").CLI(t.Context(), "access", "add", "ci", "-may", "manage projects"); err == nil || !strings.Contains(err.Error(), "all servers must know") {
		t.Errorf("the permission \"manage projects\" beside an old server: %v, want an upgrade error", err)
	}
	syncs("new-leader-old-node")
	expectNoChange("under a new leader")

	// The old leader drops the fields of a skipped sync. The rollback holds all the same.
	c.placeOn(t, "a")
	p.expectRun(t, p.deploy(t, "unwanted", edition("unwanted")), api.RunSucceeded)
	c.cli(t, "project", "rollback", "-yes", p.name)
	rolledBack := p.versions(t)
	if run := p.expectRun(t, p.deploy(t, "unrelated", map[string]string{"README": "text"}), api.RunCanceled); !run.Unchanged {
		t.Errorf("the unrelated commit was not skipped: %s", run.Message)
	}
	c.lead(t, "c")
	c.host.pushImage(t, "1.1", "newer")
	p.await(t, "a write by the old leader", func(project *api.Project) bool {
		return p.client().CheckProject(t.Context(), p.name, true, api.Query{}) == nil && len(project.Updates) > 0
	})
	footprints[p] = p.footprint(t)
	if project := p.read(t); slices.ContainsFunc(project.Runs, func(r api.ProjectRun) bool { return r.Unchanged || !r.State.Done() }) ||
		project.Sync == api.SyncInSync || !maps.Equal(p.versions(t), rolledBack) {
		t.Errorf("want the rollback, in a record without new fields: %s", p.describe(t.Context(), project))
	}

	c.upgrade(t, "c")
	waitUntil(t, "a login", func(context.Context) error { return c.logIn(t, "c") }) // the leader learns versions by gossip
	expectNoChange("after the upgrade")

	// The first sync by the new version restarts nothing, and the login works on the node that was upgraded last.
	before := deployed.versions(t)
	deployed.expectRun(t, deployed.deploy(t, "unrelated", map[string]string{"README": "text"}), api.RunSucceeded)
	deployed.expectNewVersions(t, before, "app", 0)
	before = shortMonitor.versions(t) // 0.4.0 raised its monitor to 2 s, which is now corrected in place
	shortMonitor.expectRun(t, shortMonitor.deploy(t, "unrelated", map[string]string{"README": "text"}), api.RunSucceeded)
	shortMonitor.expectNewVersions(t, before, "app", 1)
	_, want, _ := strings.Cut(footprints[shortMonitor], "; allocation")
	if _, got, _ := strings.Cut(shortMonitor.footprint(t), "; allocation"); got != want {
		t.Errorf("the corrected monitor has restarted the service: allocation%s, want%s", got, want)
	}
	before = reverted.versions(t) // 0.4.0 has not recorded what the commit that it rolled back has read
	if run := reverted.expectRun(t, reverted.deploy(t, "unrelated", map[string]string{"README": "text"}), api.RunCanceled); !run.Unchanged {
		t.Errorf("an unrelated commit has not been skipped after a rollback by 0.4.0: %s", run.Message)
	}
	reverted.expectNewVersions(t, before, "app", 0)
	c.placeOn(t, "c")
	private := map[string]string{"deploy/compose.yaml": strings.Replace(sleeperService, ":5000", ":"+privateRegistryPort, 1)}
	p.expectRun(t, p.deploy(t, "private", private), api.RunSucceeded)
}
