package backups

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/metakey"
	"github.com/cluster/cluster/server/state"
)

var (
	nodeA, nodeB = cluster.ID{0xa}, cluster.ID{0xb}
	created      = time.Date(2026, 3, 1, 12, 0, 0, 0, time.UTC)
	hourly       = &cluster.BackupPolicy{Destination: "offsite", Interval: time.Hour}
)

// testState has the destination "offsite", and the volume "data" on node a.
type testState struct {
	*state.Store
	t *testing.T
}

// newTestState takes node a's backup block, or nil for an older release.
func newTestState(t *testing.T, v cluster.Volume, block *cluster.BackupBlock, ofCluster *cluster.BackupPolicy) (testState, *cluster.Volume) {
	s, n := testState{state.New(), t}, &cluster.Node{ID: nodeA, Name: "a", Attributes: map[string]string{}}
	if block != nil {
		block.SetAttributes(n.Attributes)
	}
	s.apply(&state.RegisterNode{Node: n})
	s.apply(&state.NodeStatus{ID: nodeA, Status: cluster.NodeStatusReady})
	var d api.DestinationConfig
	d.Location, d.SecretAccessKey = "s3://backups/", "hunter2"
	s.swap(PutDestination(s.Snapshot(), s, "offsite", d, false))
	s.swap(SetDefaultPolicy(s.Snapshot(), ofCluster))
	v.ID, v.Namespace, v.Name, v.NodeID, v.State = cluster.ID{1}, "default", "data", nodeA, cluster.VolumeReady
	s.apply(&state.UpsertVolume{At: created.UnixNano(), Volume: &v})
	return s, s.Snapshot().Volume(v.ID)
}

func (testState) SealSecret(_ string, secret []byte) ([]byte, error) { return secret, nil }
func (testState) OpenSecret(_ string, sealed []byte) ([]byte, error) { return sealed, nil }

func (s testState) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

func (s testState) apply(command state.Command) {
	entry, err := state.Encode(command)
	s.must(err)
	results, err := s.Apply(s.Snapshot().Index()+1, entry)
	s.must(err)
	s.must(results[0].Err)
}

func (s testState) swap(swaps []state.MetaSwap, err error) {
	s.must(err)
	s.apply(&state.SwapMeta{Swaps: swaps})
}

func writtenBy(node cluster.ID, source cluster.BackupPolicySource, after time.Duration) *cluster.BackupHistory {
	newest := &cluster.VolumeBackup{At: created.Add(after).UnixNano(), Place: "s3://backups/data.tar.zst"}
	return &cluster.BackupHistory{Newest: newest, NodeID: node, Source: source}
}

func TestPrecedenceDecidesWhichNodeGetsCredentials(t *testing.T) {
	for want, c := range map[string]struct {
		own         *cluster.BackupPolicy
		selected    string
		credentials bool
	}{
		"every 24h to offsite, keep 3 (the volume's policy)":  {&cluster.BackupPolicy{Keep: 3}, "*", true},
		"off (the volume's policy)":                           {&cluster.BackupPolicy{Off: true}, "*", false},
		"every 2h to /mnt (the node's backup block)":          {nil, "da*", false},
		"every 1h to offsite, keep 14 (the cluster's policy)": {nil, "other", true},
	} {
		block := &cluster.BackupBlock{To: "/mnt", Volumes: []string{c.selected}, Interval: 2 * time.Hour}
		s, v := newTestState(t, cluster.Volume{BackupPolicy: c.own}, block, hourly)
		if got := Describe(s.Snapshot(), v); got != want {
			t.Errorf("policy = %s, want %s", got, want)
		}
		if got := slices.Contains(TestNodes(s.Snapshot(), nodeB, "offsite", "s3://backups"), nodeA); got != c.credentials {
			t.Errorf("%s: node a tests the bucket = %v, want %v", want, got, c.credentials)
		}
		for node, credentials := range map[cluster.ID]bool{nodeA: c.credentials, nodeB: false} {
			all, err := Assignments(s.Snapshot(), s, node)
			s.must(err)
			if got := all[v.ID].Destination != nil; got != credentials {
				t.Errorf("%s: node %s gets credentials = %v, want %v", want, node.Short(), got, credentials)
			}
		}
	}
}

func TestServersNoticeLapses(t *testing.T) {
	none, now := &cluster.BackupBlock{}, created.Add(3*time.Hour)
	for name, c := range map[string]struct {
		history        *cluster.BackupHistory
		block          *cluster.BackupBlock
		own, ofCluster *cluster.BackupPolicy
		want           Lapse
	}{
		"no policy":         {nil, none, nil, nil, NoLapse},
		"never backed up":   {nil, none, nil, hourly, Overdue},
		"new policy":        {nil, none, &cluster.BackupPolicy{Interval: time.Hour, ModifyTime: now.UnixNano()}, hourly, NoLapse},
		"slightly late":     {writtenBy(nodeA, cluster.PolicyOfCluster, 100*time.Minute), none, nil, hourly, NoLapse},
		"late":              {writtenBy(nodeA, cluster.PolicyOfCluster, 80*time.Minute), none, nil, hourly, Overdue},
		"from the future":   {writtenBy(nodeA, cluster.PolicyOfCluster, 9000*time.Hour), none, nil, hourly, Overdue},
		"late by block":     {writtenBy(nodeA, cluster.PolicyOfNode, 0), &cluster.BackupBlock{To: "/mnt", Cron: "0 * * * *"}, nil, nil, Overdue},
		"left its block":    {writtenBy(nodeB, cluster.PolicyOfNode, 0), none, nil, nil, Ended},
		"turned off":        {writtenBy(nodeB, cluster.PolicyOfNode, 0), none, &cluster.BackupPolicy{Off: true}, nil, NoLapse},
		"old node":          {nil, nil, nil, hourly, Unsupported},
		"old node by block": {writtenBy(nodeA, cluster.PolicyOfNode, 0), nil, nil, hourly, NoLapse},
	} {
		s, v := newTestState(t, cluster.Volume{BackupPolicy: c.own, BackupHistory: c.history}, c.block, c.ofCluster)
		if got, _ := FindLapse(s.Snapshot(), v, now); got != c.want {
			t.Errorf("%s: lapse = %d, want %d", name, got, c.want)
		}
	}
}

func TestDestinationInUseIsNotRemoved(t *testing.T) {
	for want, c := range map[string]struct {
		v         cluster.Volume
		ofCluster *cluster.BackupPolicy
		force     bool
	}{
		"policy for all volumes": {cluster.Volume{}, hourly, true},
		"policy for volume data": {cluster.Volume{BackupPolicy: hourly}, nil, true},
		"has the newest backup":  {cluster.Volume{BackupHistory: writtenBy(nodeA, "", 0)}, nil, false},
		"<nil>":                  {cluster.Volume{BackupHistory: writtenBy(nodeA, "", 0)}, nil, true},
	} {
		s, _ := newTestState(t, c.v, nil, c.ofCluster)
		if _, err := DeleteDestination(s.Snapshot(), "offsite", c.force); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("error = %v, want %q", err, want)
		}
	}
}

func TestPlaceThatAUserRecordedIsNotRead(t *testing.T) {
	s, v := newTestState(t, cluster.Volume{Backup: &cluster.VolumeBackup{At: 1, Place: "/home/ada/data.tar"}}, &cluster.BackupBlock{}, hourly)
	if got, want := Locations(s.Snapshot(), v), []string{"s3://backups"}; !slices.Equal(got, want) {
		t.Errorf("locations = %q, want %q", got, want)
	}
}

func TestChangedSnapshotPolicyKeepsItsPassphrase(t *testing.T) {
	s, _ := newTestState(t, cluster.Volume{}, nil, nil)
	if _, err := SetSnapshotPolicy(s.Snapshot(), s, api.BackupPolicyRequest{Policy: hourly}); err == nil {
		t.Error("a policy without a passphrase is accepted, want an error")
	}
	for _, passphrase := range []string{"sesame", ""} {
		s.swap(SetSnapshotPolicy(s.Snapshot(), s, api.BackupPolicyRequest{Policy: hourly, Passphrase: passphrase}))
	}
	got, err := SnapshotSchedule(s.Snapshot(), s)
	if s.must(err); got.Passphrase != "sesame" {
		t.Errorf("passphrase = %q, want sesame", got.Passphrase)
	}
}

func TestRestoredClusterSearchesAllDestinations(t *testing.T) {
	s, v := newTestState(t, cluster.Volume{}, &cluster.BackupBlock{To: "/mnt"}, nil)
	s.apply(&state.NodeStatus{ID: nodeA, Status: cluster.NodeStatusDown})
	s.apply(&state.SetMeta{Key: metakey.Epoch, Value: []byte("9")})
	if got, want := Locations(s.Snapshot(), v), []string{"/mnt", "s3://backups"}; !slices.Equal(got, want) {
		t.Errorf("locations = %q, want %q", got, want)
	}
}

func TestNodeThatIgnoresCalendarRulesDeletesNothing(t *testing.T) {
	policy := &cluster.BackupPolicy{Destination: "offsite", Keep: 3, KeepFor: time.Hour, KeepMonthly: 12,
		Exclude: cluster.NewExcludePatterns([]string{"cache"})}
	s, v := newTestState(t, cluster.Volume{}, &cluster.BackupBlock{}, policy)
	assigned := func() *cluster.BackupPolicy {
		all, err := Assignments(s.Snapshot(), s, nodeA)
		s.must(err)
		return all[v.ID].Policy
	}
	if got, warnings := assigned(), Warnings(s.Snapshot(), v); !got.Equal(policy) || len(warnings) > 0 {
		t.Errorf("a current node gets %s, with the warnings %q; want %s, and none", got, warnings, policy)
	}
	s.apply(&state.RegisterNode{Node: &cluster.Node{ID: nodeA, Name: "a", Attributes: map[string]string{"backup.policies": "1"}}})
	if got := assigned(); got.Keep < 1e9 || got.KeepFor != 0 {
		t.Errorf("a node of 0.4.0 gets %s, want no limits", got)
	}
	got := Warnings(s.Snapshot(), v)
	if len(got) != 2 || !strings.Contains(got[0], "no backup of volume data expires") || !strings.Contains(got[1], "excluded paths") {
		t.Errorf("warnings = %q, want one about the retention and one about the excluded paths", got)
	}
}

func TestOldNodeIsNamedForScheduledTests(t *testing.T) {
	s, v := newTestState(t, cluster.Volume{}, &cluster.BackupBlock{}, &cluster.BackupPolicy{Destination: "offsite", TestEvery: time.Hour})
	s.apply(&state.RegisterNode{Node: &cluster.Node{ID: nodeA, Name: "a", Attributes: map[string]string{"backup.policies": "1"}}})
	if got := strings.Join(Warnings(s.Snapshot(), v), "; "); !strings.Contains(got, "test restores of volume data fail, because node a") {
		t.Errorf("warnings = %q", got)
	}
}
