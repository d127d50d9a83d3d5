// This file stores the cluster-wide policies, and assigns policies to volumes.

package backups

import (
	"encoding/json"
	"fmt"
	"math"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/storage/resticspec"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/metakey"
	"github.com/cluster/cluster/server/state"
)

// storedPolicies is the value of metakey.BackupPolicies.
type storedPolicies struct {
	Volumes          *cluster.BackupPolicy `json:",omitempty"`
	Snapshots        *cluster.BackupPolicy `json:",omitempty"`
	SealedPassphrase []byte                `json:",omitempty"` // of Snapshots
}

const passphrasePurpose = "snapshot passphrase"

func readPolicies(sn *state.Snapshot) (p storedPolicies) {
	_ = json.Unmarshal(sn.Meta(metakey.BackupPolicies), &p) // the key is missing until a policy is set
	return p
}

func (p storedPolicies) swaps(sn *state.Snapshot) ([]state.MetaSwap, error) {
	text, err := json.Marshal(p)
	return []state.MetaSwap{{Key: metakey.BackupPolicies, Old: sn.Meta(metakey.BackupPolicies), New: text}}, err
}

// Keys returns the state keys that change with the destinations and the cluster-wide policies.
func Keys() []state.Key {
	return []state.Key{state.MetaKey(metakey.BackupPolicies), state.MetasKey(metakey.DestinationPrefix)}
}

// Settings returns the cluster-wide policies, and the names of the destinations.
func Settings(sn *state.Snapshot) api.BackupSettings {
	stored := readPolicies(sn)
	s := api.BackupSettings{Volumes: stored.Volumes, Snapshots: stored.Snapshots, Destinations: []string{}, Formats: []string{api.FormatRestic}}
	for _, d := range storedDestinations(sn) {
		s.Destinations = append(s.Destinations, d.name)
	}
	return s
}

func checkClusterPolicy(sn *state.Snapshot, p *cluster.BackupPolicy) error {
	switch {
	case p == nil:
		return nil
	case p.Off:
		return cluster.Errorf(cluster.CodeInvalid, "only a volume's policy can be off: use `cluster backup policy remove`")
	}
	return api.BackupSettings{Destinations: Settings(sn).Destinations}.CheckPolicy(*p)
}

// SetDefaultPolicy returns the swaps that set the cluster's policy for volumes, or remove it if p is nil.
func SetDefaultPolicy(sn *state.Snapshot, p *cluster.BackupPolicy) ([]state.MetaSwap, error) {
	if err := checkClusterPolicy(sn, p); err != nil {
		return nil, fmt.Errorf("set backup policy: %w", err)
	}
	if heirs := policiesUsing(sn, ""); p == nil && len(heirs) > 0 {
		return nil, cluster.Errorf(cluster.CodeRejected, "remove backup policy: it supplies the destination for %s: "+
			"set a destination there first", strings.Join(heirs, ", "))
	}
	stored := readPolicies(sn)
	if !stored.Volumes.Equal(p) { // a new ModifyTime would hide overdue backups
		stored.Volumes = p
	}
	return stored.swaps(sn)
}

// SetSnapshotPolicy returns the swaps that set or remove the policy for cluster snapshots.
func SetSnapshotPolicy(sn *state.Snapshot, sealer Sealer, req api.BackupPolicyRequest) ([]state.MetaSwap, error) {
	stored, err := readPolicies(sn), checkClusterPolicy(sn, req.Policy)
	switch {
	case err != nil:
	case req.Policy == nil:
		stored.SealedPassphrase = nil
	case req.Policy.MaxPause != 0:
		err = cluster.Errorf(cluster.CodeInvalid, "a snapshot pauses no tasks: remove the maximum pause")
	case !storesFiles(sn, req.Policy.Destination):
		err = cluster.Errorf(cluster.CodeInvalid, "snapshots are files, which destination %q cannot store: "+
			"use a bucket or a directory that is not append-only", req.Policy.Destination)
	case len(req.Policy.Exclude.List()) > 0:
		err = cluster.Errorf(cluster.CodeInvalid, "a snapshot has no files to exclude: remove the patterns")
	case req.Policy.TestEvery != 0:
		err = cluster.Errorf(cluster.CodeInvalid, "only the backups of volumes can be tested: remove the test interval")
	case req.Passphrase != "":
		stored.SealedPassphrase, err = sealer.SealSecret(passphrasePurpose, []byte(req.Passphrase))
	case stored.SealedPassphrase == nil:
		err = cluster.Errorf(cluster.CodeInvalid, "a passphrase is required: add -passphrase-file FILE")
	}
	if err != nil {
		return nil, fmt.Errorf("set snapshot policy: %w", err)
	}
	stored.Snapshots = req.Policy
	return stored.swaps(sn)
}

// SnapshotSchedule returns the policy for cluster snapshots with its secrets, or nil if there is none.
func SnapshotSchedule(sn *state.Snapshot, sealer Sealer) (*api.SnapshotSchedule, error) {
	stored := readPolicies(sn)
	if stored.Snapshots == nil {
		return nil, nil
	}
	d, err := OpenDestination(sn, sealer, stored.Snapshots.Destination)
	if err != nil {
		return nil, err
	}
	passphrase, err := sealer.OpenSecret(passphrasePurpose, stored.SealedPassphrase)
	if err != nil {
		return nil, fmt.Errorf("decrypt the snapshot passphrase: %w", err)
	}
	return &api.SnapshotSchedule{Policy: stored.Snapshots.WithDefaults(), Passphrase: string(passphrase), Destination: *d}, nil
}

// PolicyOf returns the policy that applies to the volume on its current node.
func PolicyOf(sn *state.Snapshot, v *cluster.Volume) (cluster.BackupPolicy, cluster.BackupPolicySource) {
	return v.EffectiveBackupPolicy(sn.Node(v.Holder()).BackupBlock(), readPolicies(sn).Volumes)
}

// Describe returns the volume's policy and its source for display, or "" if it has none.
func Describe(sn *state.Snapshot, v *cluster.Volume) string {
	switch p, source := PolicyOf(sn, v); source {
	case "":
		return ""
	case cluster.PolicyOfNode:
		return p.DescribeSchedule() + " to " + sn.Node(v.Holder()).BackupBlock().To + " (the node's backup block)"
	default:
		return fmt.Sprintf("%s (the %s's policy)", p, source)
	}
}

// Assignments returns how the node backs up its volumes. It has the credentials of only those
// destinations that their policies name.
func Assignments(sn *state.Snapshot, sealer Sealer, node cluster.ID) (api.BackupAssignments, error) {
	all := api.BackupAssignments{}
	for v := range sn.Volumes(cluster.AllNamespaces) {
		if v.Holder() != node {
			continue
		}
		a := api.BackupAssignment{Predecessors: v.History().Predecessors, Epoch: Epoch(sn), Failed: v.Backup != nil && v.Backup.Fault != ""}
		if v.Failure(sn.Node(node)) != nil { // backups of damaged data must not replace good ones
			a.Policy = &cluster.BackupPolicy{Off: true}
		} else if p, source := PolicyOf(sn, v); source == cluster.PolicyOfVolume || source == cluster.PolicyOfCluster {
			if n := sn.Node(node); p.HasCalendarRules() && (n == nil || !n.KnowsBackupFields05()) {
				p.Keep, p.KeepFor = math.MaxInt32, 0 // the node would delete the monthly backups
			}
			a.Policy = &p
		}
		if a.Policy != nil && !a.Policy.Off {
			var err error
			a.Destination, err = OpenDestination(sn, sealer, a.Policy.Destination, resticspec.Repositories(v)...)
			switch n := sn.Node(node); {
			case cluster.CodeOf(err) == cluster.CodeUnavailable:
				return nil, err
			case err != nil:
				a.Error = err.Error()
			case a.Destination.Format != "" && (n == nil || !n.KnowsBackupFields05()): // it would write unencrypted archives
				a.Destination, a.Error = nil, "the node runs an older version, which cannot use restic: upgrade it with `cluster upgrade`"
			}
		}
		all[v.ID] = a
	}
	return all, nil
}

// Warnings names those of the volumes whose nodes are too old to follow their policies.
func Warnings(sn *state.Snapshot, all ...*cluster.Volume) (warnings []string) {
	for _, v := range all {
		n := sn.Node(v.Holder())
		p, source := PolicyOf(sn, v)
		var effects []string
		switch {
		case source == "" || n == nil || n.KnowsBackupFields05():
		case !n.FollowsBackupPolicies():
			effects = append(effects, "the policy has no effect on %s yet")
		default:
			if p.HasCalendarRules() {
				effects = append(effects, "no backup of %s expires yet")
			}
			if len(p.Exclude.List()) > 0 {
				effects = append(effects, "the backups of %s still include the excluded paths")
			}
			if p.TestEvery > 0 {
				effects = append(effects, "the test restores of %s fail")
			}
		}
		if d, _ := findDestination(sn, p.Destination); p.TestEvery > 0 && len(d.Recipients) > 0 {
			warnings = append(warnings, fmt.Sprintf("the backups of %s are encrypted to a public key, so no scheduled test can "+
				"read them: run `cluster backup test -identity FILE` yourself", describeVolume(v)))
		}
		for _, effect := range effects {
			warnings = append(warnings, fmt.Sprintf(effect+", because node %s runs an older version: "+
				"upgrade it with `cluster upgrade`", describeVolume(v), n.Name))
		}
	}
	return append(warnings, resticWarnings(sn, all)...)
}

// ContinuesOn reports whether the volume would be backed up on the node.
func ContinuesOn(sn *state.Snapshot, v *cluster.Volume, n *cluster.Node) bool {
	p, _ := v.EffectiveBackupPolicy(n.BackupBlock(), readPolicies(sn).Volumes)
	return !p.Off && n.FollowsBackupPolicies() && (!usesRestic(sn, p) || hasRestic(n))
}
