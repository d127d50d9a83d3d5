package doctorchecks

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

var now = time.Date(2030, 1, 2, 3, 4, 5, 0, time.UTC)

// healthyCluster returns the servers a, b and c, and the client d.
func healthyCluster() Input {
	in := Input{Now: now, Backup: &api.KeptBackup{At: now.Add(-day)}}
	for i, name := range []string{"a", "b", "c", "d"} {
		in.Nodes = append(in.Nodes, Node{ID: cluster.ID{byte(i + 1)}, Name: name, Sent: now, Received: now.Add(time.Second), Facts: &api.NodeFacts{
			Version: "0.3.0", Server: i < 3, Client: true, Started: now, Finished: now.Add(time.Second), Fsync: time.Millisecond,
			Disks:     []api.DiskFacts{{Path: "/data", TotalBytes: 100 << 30, FreeBytes: 50 << 30}},
			Resolvers: []api.ResolverFacts{{Address: "192.0.2.53:53"}}, NodeCertificateExpires: now.Add(15 * day),
		}})
	}
	return in
}

func TestJudge(t *testing.T) {
	const a, b, c, d = 0, 1, 2, 3
	disk := func(total, free int64) func(*Input) {
		return func(in *Input) {
			in.Nodes[a].Facts.Disks = []api.DiskFacts{{Path: "/data", TotalBytes: total, FreeBytes: free}}
		}
	}
	skew := func(by time.Duration, nodes ...int) func(*Input) {
		return func(in *Input) {
			for _, i := range nodes {
				f := in.Nodes[i].Facts
				f.Started, f.Finished = f.Started.Add(by), f.Finished.Add(by)
			}
		}
	}
	probes := func(facts api.PortFacts, pairs ...[2]int) func(*Input) {
		return func(in *Input) {
			for _, pair := range pairs {
				facts.Node = in.Nodes[pair[1]].ID
				in.Nodes[pair[0]].Facts.Ports = append(in.Nodes[pair[0]].Facts.Ports, facts)
			}
		}
	}
	gossip := api.PortFacts{Purpose: "gossip", Protocol: "UDP", Port: 4648, Error: "no response"}
	for name, test := range map[string]struct {
		change func(*Input)
		want   string // per finding: severity, check and subjects
	}{
		"healthy": {func(*Input) {}, ""},

		"only a node with replicas must be able to replicate": {func(in *Input) {
			in.Nodes[a].Facts.Replicas, in.Nodes[b].Facts.Replicas = 1, 1
			in.Nodes[b].Facts.ReplicationObstacle, in.Nodes[c].Facts.ReplicationObstacle = "no module: install it", "no tools: install them"
		}, "critical replication b(No module)"},
		"a kernel without DRBD": {func(in *Input) { in.Nodes[a].Facts.KernelsWithoutDRBD = []string{"7.9 has DRBD 9.3"} }, "warning replication a(7.9 has DRBD 9.3)"},
		"replicas on ZFS":       {func(in *Input) { in.Nodes[a].Facts.ReplicasUnreserved = true }, "warning replication a"},

		"a large disk with a small share free":  {disk(1000<<30, 10<<30), ""},
		"a small disk with a large share free":  {disk(5<<30, 1<<29), ""},
		"under 10% and 10 GiB":                  {disk(100<<30, 9<<30), "warning disk-space a(9.0 GiB of 100.0 GiB free in /data)"},
		"under 3% but not 1 GiB":                {disk(100<<30, 1<<30), "warning disk-space a(1.0 GiB of 100.0 GiB free in /data)"},
		"under 1 GiB but not 3%":                {disk(10<<30, 1<<29), "warning disk-space a(512.0 MiB of 10.0 GiB free in /data)"},
		"under 3% and 1 GiB":                    {disk(100<<30, 1<<29), "critical disk-space a(512.0 MiB of 100.0 GiB free in /data)"},
		"no inodes":                             {func(in *Input) { in.Nodes[a].Facts.Disks[0].TotalInodes = 1000 }, "critical disk-space a(0 of 1000 free in /data)"},
		"under 5 % of inodes":                   {func(in *Input) { d := &in.Nodes[a].Facts.Disks[0]; d.TotalInodes, d.FreeInodes = 1000, 49 }, "warning disk-space a(49 of 1000 free in /data)"},
		"under 1 % of inodes":                   {func(in *Input) { d := &in.Nodes[a].Facts.Disks[0]; d.TotalInodes, d.FreeInodes = 1000, 9 }, "critical disk-space a(9 of 1000 free in /data)"},
		"only servers need a fast disk":         {func(in *Input) { in.Nodes[a].Facts.Fsync, in.Nodes[d].Facts.Fsync = time.Second/5, time.Second/5 }, "warning fsync a(fsync takes 200ms)"},
		"a disk that cannot be written":         {func(in *Input) { in.Nodes[d].Facts.FsyncError = "read-only" }, "critical fsync d(read-only)"},
		"a slow client clock":                   {skew(-5*time.Second, d), "warning clock d(5s behind the servers)"},
		"a server clock far ahead":              {skew(time.Hour, a), "critical clock a(1h ahead of the servers)"},
		"only the caller's clock is wrong":      {skew(time.Hour, a, b, c, d), ""},
		"a slow request is not a skew":          {func(in *Input) { skew(9*time.Second, d)(in); in.Nodes[d].Received = now.Add(10 * time.Second) }, ""},
		"the caller decides between two clocks": {func(in *Input) { skew(time.Hour, b)(in); in.Nodes = in.Nodes[:2] }, "critical clock b(1h ahead of the servers)"},
		"a single node":                         {func(in *Input) { skew(time.Hour, a)(in); in.Nodes = in.Nodes[:1] }, "critical clock a(1h ahead of this computer)"},

		"equal findings are merged": {func(in *Input) {
			in.Nodes[a].Facts.MissingCgroups, in.Nodes[d].Facts.MissingCgroups = []string{"memory", "cpu"}, []string{"memory"}
		}, "warning cgroups a d | warning cgroups a"},
		"needrestart": {func(in *Input) { in.Nodes[d].Facts.NeedrestartStopsTasks = true }, "warning needrestart d"},
		"overlayfs":   {func(in *Input) { in.Nodes[d].Facts.ContainerError = "no overlayfs" }, "warning containers d(no overlayfs)"},
		"a blocked ingress is critical unless some clients reach it": {func(in *Input) {
			in.Nodes[a].Facts.BlockedEntryPoints = []api.BlockedEntryPoint{{Firewall: "ufw", Partial: true}}
			in.Nodes[b].Facts.BlockedEntryPoints = []api.BlockedEntryPoint{{Firewall: "ufw"}}
		}, "critical firewall b(ufw) | warning firewall a(ufw)"},
		"only unreviewed jobs with host access are listed": {func(in *Input) {
			groups := []cluster.TaskGroup{{Tasks: []cluster.Task{{Name: "t", Driver: "exec", User: "root"}}}}
			in.Jobs = []*cluster.Job{{ID: "plain"}, {Namespace: "default", ID: "old", TaskGroups: groups}, {ID: "new", TaskGroups: groups, HostAccess: cluster.HostAccessApproved}}
		}, `warning host-access old(user "root" of task "t")`},
		"a firewall is critical once it matters": {func(in *Input) {
			in.Nodes[a].Facts.Firewalls, in.Nodes[b].Facts.Firewalls, in.Nodes[b].Facts.UsesBridge = []string{"x drops: run y"}, []string{"x drops: run y"}, true
		}, "critical firewall b(X drops) | warning firewall a(X drops)"},
		"resolvers": {func(in *Input) {
			in.Nodes[a].Facts.Resolvers = []api.ResolverFacts{{Address: "r1"}, {Address: "r2", Error: "refused"}}
			in.Nodes[b].Facts.Resolvers = []api.ResolverFacts{{Address: "r2", Error: "refused"}}
			in.Nodes[c].Facts.Resolvers, in.Nodes[d].Facts.Resolvers = []api.ResolverFacts{}, nil
		}, "critical resolver b(r2: refused) | warning resolver a(r2: refused) | warning resolver c"},

		"one firewall is one subject":       {probes(gossip, [2]int{a, c}, [2]int{b, c}, [2]int{c, a}, [2]int{c, b}, [2]int{c, d}), "warning ports c(no response from a, b; to a, b, d)"},
		"a single path blames its target":   {probes(gossip, [2]int{a, b}), "warning ports b(no response from a)"},
		"an outbound filter is the sender":  {probes(gossip, [2]int{d, a}, [2]int{d, b}), "warning ports d(no response to a, b)"},
		"the port of a node that is down":   {func(in *Input) { probes(gossip, [2]int{a, d})(in); in.Nodes[d].Facts, in.Nodes[d].Down = nil, true }, "not-checked node d"},
		"a low MTU":                         {probes(api.PortFacts{MTU: 1196, WantedMTU: 1340}, [2]int{a, b}), "warning mtu b(about 1196 bytes from a)"},
		"an MTU below the tunnel's minimum": {probes(api.PortFacts{MTU: 400, WantedMTU: 1340}, [2]int{a, b}), "critical mtu b(about 400 bytes from a)"},

		"an old node is not healthy": {func(in *Input) {
			in.Nodes[d].Facts, in.Nodes[d].Version, in.Nodes[d].Err = nil, "0.2.0", cluster.Errorf(cluster.CodeNotFound, "no route")
		}, "warning versions d(0.2.0) | not-checked node d(0.2.0)"},
		"an unresponsive node": {func(in *Input) { in.Nodes[d].Facts, in.Nodes[d].Err = nil, errors.New("timeout") }, "not-checked node d(timeout)"},

		"node certificates": {func(in *Input) {
			in.Nodes[a].Facts.NodeCertificateExpires, in.Nodes[b].Facts.APICertificateExpires = now.Add(5*day), now.Add(-2*day)
		}, "critical certificates b(expired 2d ago) | warning certificates a(expires in 5d)"},
		"ingress certificates": {func(in *Input) {
			failing := cluster.CertificateStatus{Names: []string{"failing"}, Source: "ordered", Ends: now.Add(5 * day), Trouble: "x", Next: now}
			in.Certificates = []cluster.CertificateStatus{failing, failing,
				{Names: []string{"short-lived"}, Source: "inside", Ends: now.Add(day)},
				{Names: []string{"abandoned"}, Source: "ordered", Trouble: "x", Next: now.Add(-day)},
				{Names: []string{"file"}, Source: "given", Ends: now.Add(2 * day)}}
		}, "critical certificates file(expires in 2d) | warning certificates failing(expires in 5d)"},
		"backups": {func(in *Input) {
			in.Backup = &api.KeptBackup{Needed: true}
			in.Volumes = []api.VolumeStub{{Namespace: "shop", Name: "never"},
				{Namespace: "default", Name: "fresh", Backup: &cluster.VolumeBackup{At: now.UnixNano()}},
				{Namespace: "default", Name: "old", Backup: &cluster.VolumeBackup{At: now.Add(-9 * day).UnixNano()}},
				{Namespace: "default", Name: "failed", Backup: &cluster.VolumeBackup{Failed: 1, Fault: "full"}}}
		}, "critical backups failed(full) | warning backups | warning backups shop/never | warning backups old(9d old)"},
		"backups with a schedule": {func(in *Input) {
			monthly, hourly := cluster.ID{1}, cluster.ID{2}
			in.Backup.At = now.Add(-20 * day)
			in.Volumes = []api.VolumeStub{
				{ID: monthly, Namespace: "default", Name: "monthly", Backup: &cluster.VolumeBackup{At: now.Add(-20 * day).UnixNano()}},
				{ID: hourly, Namespace: "default", Name: "hourly", Backup: &cluster.VolumeBackup{At: now.Add(-2 * day).UnixNano()}}}
			in.Scheduled = map[cluster.ID]bool{{}: true, monthly: true, hourly: true}
			in.Problems = []api.Problem{{Code: api.ProblemBackupOverdue, VolumeID: hourly}}
		}, "warning backups hourly(2d old)"},
		"a read-only share needs no backup": {func(in *Input) {
			in.Volumes = []api.VolumeStub{{Namespace: "default", Name: "media", Share: &cluster.Share{Options: []string{"ro"}}},
				{Namespace: "default", Name: "uploads", Share: &cluster.Share{}}}
		}, "warning backups uploads"},
		"a development agent needs no backup": {func(in *Input) { in.Backup = &api.KeptBackup{} }, ""},
		"unreadable backups":                  {func(in *Input) { in.Unavailable = map[string]error{CheckBackups: errors.New("denied")} }, "not-checked backups"},
		"a skipped check":                     {func(in *Input) { in.Backup.Needed, in.Skip = true, []string{CheckBackups} }, ""},
	} {
		in := healthyCluster()
		test.change(&in)
		var got []string
		for _, f := range Judge(in) {
			text := fmt.Sprintf("%s %s", f.Severity, f.Check)
			for _, s := range f.Subjects {
				text += strings.TrimSuffix(fmt.Sprintf(" %s(%s)", s.Name, s.Detail), "()")
			}
			if got = append(got, text); f.Message == "" || f.Remedy == "" {
				t.Errorf("%s: %+v lacks a message or a remedy", name, f)
			}
		}
		if got := strings.Join(got, " | "); got != test.want {
			t.Errorf("%s:\ngot  %s\nwant %s", name, got, test.want)
		}
	}
}
