// This file has the rules for restic destinations: their settings, their passwords, and the nodes that
// can use them.

package backups

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"golang.org/x/crypto/ssh"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/storage/resticspec"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/state"
)

// checkFormat checks the settings that depend on a destination's format.
func checkFormat(d api.DestinationConfig) error {
	isSFTP, isREST := resticspec.IsSFTP(d.Location), resticspec.IsREST(d.Location)
	switch {
	case d.Format != "" && d.Format != api.FormatRestic:
		return fmt.Errorf("unknown format %.40q: use archive or restic", d.Format)
	case d.Format == "" && (isSFTP || isREST):
		return errors.New("SFTP and REST servers cannot store archives: add -format restic")
	case d.Format == "" && (d.Password != "" || d.AppendOnly || d.BandwidthLimit != 0):
		return errors.New("a password, -append-only and -limit-upload need -format restic")
	case !isSFTP && d.SSHKey+d.HostKey != "":
		return errors.New("only an SFTP server has SSH keys: remove them")
	case !isREST && d.RESTUsername+d.RESTPassword != "":
		return errors.New("only a REST server has a user name: remove it")
	case d.Format == "":
		return nil
	case d.Password == "":
		return errors.New("restic needs a password: add -password-file FILE")
	case len(d.Recipients) > 0:
		return errors.New("restic encrypts with the password, and not to recipients: remove them")
	case d.BandwidthLimit < 0:
		return errors.New("the upload limit must not be negative")
	case isSFTP || isREST:
		return cmp.Or(resticspec.CheckLocation(d.Location), checkSSHKeys(d))
	}
	return nil
}

func checkSSHKeys(d api.DestinationConfig) error {
	if _, _, _, _, err := ssh.ParseAuthorizedKey([]byte(d.HostKey)); err != nil && d.HostKey != "" {
		return errors.New("the host key is invalid: use a public key, such as a line that ssh-keyscan prints")
	}
	if _, err := ssh.ParseRawPrivateKey([]byte(d.SSHKey)); err != nil && d.SSHKey != "" {
		return errors.New(`the SSH key must be a private key without a passphrase: create one with ssh-keygen -t ed25519 -N ""`)
	}
	return nil
}

// checkSameRepositories refuses a second password for the repositories at one location.
func checkSameRepositories(sn *state.Snapshot, sealer Sealer, name string, d api.DestinationConfig) error {
	for _, stored := range storedDestinations(sn) {
		if d.Format == "" || stored.Format == "" || stored.Location != cleanLocation(d.Location) {
			continue
		}
		other, err := unsealDestination(sn, sealer, stored.name)
		if err != nil && stored.name != name { // otherwise this replaces the unreadable one
			return err
		}
		if err == nil && other.Password != d.Password {
			return cluster.Errorf(cluster.CodeRejected, "destination %q has another password for this location, "+
				"and its backups open only with that one: use the same password, or another location", stored.name)
		}
	}
	return nil
}

// ForRepositories returns a destination as a node gets it: without its own password, and with those of
// the given repositories.
func ForRepositories(d api.DestinationConfig, repositories ...string) *api.DestinationConfig {
	d.RepositoryPasswords = nil
	if d.Format == api.FormatRestic {
		d.RepositoryPasswords = map[string]string{}
		for _, name := range repositories {
			d.RepositoryPasswords[name] = resticspec.Password(name, d.Password)
		}
	}
	d.Password = ""
	return &d
}

// hasRestic is false for a nil node.
func hasRestic(n *cluster.Node) bool { return n != nil && n.Attributes[resticspec.Attribute] != "" }

// resticNodes returns the running nodes that have restic. Those of preferred come first, in order.
func resticNodes(sn *state.Snapshot, preferred ...cluster.ID) (nodes []cluster.ID) {
	for n := range sn.Nodes() {
		preferred = append(slices.Clip(preferred), n.ID)
	}
	for _, id := range preferred {
		if CanUseRestic(sn.Node(id)) && !slices.Contains(nodes, id) {
			nodes = append(nodes, id)
		}
	}
	return nodes
}

// usesRestic reports whether the policy writes to a restic destination.
func usesRestic(sn *state.Snapshot, p cluster.BackupPolicy) bool {
	d, _ := findDestination(sn, p.Destination) // zero if the policy has none
	return !p.Off && d.Format == api.FormatRestic
}

// LacksRestic returns why a node cannot use restic, with the remedy, or "".
func LacksRestic(n *cluster.Node) string {
	switch {
	case n == nil || hasRestic(n):
		return ""
	case !n.KnowsBackupFields05():
		return "it runs an older version, which cannot use restic: upgrade it with `cluster upgrade`"
	}
	return "it has no restic: " + resticspec.InstallAdvice
}

// resticWarnings names the nodes that cannot write the volumes' backups, and the destinations in which
// they do not expire.
func resticWarnings(sn *state.Snapshot, all []*cluster.Volume) (warnings []string) {
	for _, v := range all {
		p, _ := PolicyOf(sn, v)
		if !usesRestic(sn, p) {
			continue
		}
		nodes := []cluster.ID{v.Holder()}
		if v.Replication != nil && v.Replication.Secondary() != nil { // it makes the backups after a failover
			nodes = append(nodes, v.Replication.Secondary().NodeID)
		}
		for _, id := range nodes {
			if reason := LacksRestic(sn.Node(id)); reason != "" {
				warnings = append(warnings, fmt.Sprintf("backups will fail on node %s, because %s", sn.Node(id).Name, reason))
			}
		}
		if d, _ := findDestination(sn, p.Destination); d.AppendOnly {
			warnings = append(warnings, fmt.Sprintf("destination %q is append-only, so no backup in it expires", p.Destination))
		}
	}
	slices.Sort(warnings)
	return slices.Compact(warnings)
}

// storesFiles reports whether a destination can have cluster snapshots.
func storesFiles(sn *state.Snapshot, name string) bool {
	d, _ := findDestination(sn, name)
	return canStoreFiles(d.DestinationSettings)
}

func canStoreFiles(d api.DestinationSettings) bool {
	return !d.AppendOnly && (isS3(d.Location) || !IsRemote(d.Location))
}

// resticReaders returns the ways to read the volume's repositories in a destination. Each reader gets their
// passwords, and needs temporary space for a restore, so only one is chosen for a server. A directory can
// differ between nodes.
func resticReaders(sn *state.Snapshot, v *cluster.Volume, d storedDestination) (readers []Reader) {
	nodes := resticNodes(sn, v.Holder(), v.History().NodeID)
	if len(nodes) > 1 && nodes[0] == v.Holder() && v.Lost(sn.Node(v.Holder())) { // its disk has failed
		nodes = append(nodes[1:], nodes[0])
	}
	limit := maxReaders
	if IsRemote(d.Location) {
		limit = 1
	}
	if len(nodes) == 0 {
		nodes = []cluster.ID{{}} // a leader that runs no allocations announces nothing
	}
	for _, id := range nodes[:min(len(nodes), limit)] {
		readers = append(readers, Reader{Location: d.Location, Node: id, Destination: d.name})
	}
	return readers
}

// CanUseRestic reports whether the node runs, and has restic.
func CanUseRestic(n *cluster.Node) bool { return hasRestic(n) && n.Alive() }

// WithResticNode returns the nodes that test a restic destination. If any node has restic, the last does.
func WithResticNode(sn *state.Snapshot, nodes []cluster.ID) []cluster.ID {
	able := resticNodes(sn, nodes...)
	if len(able) == 0 {
		return nodes
	}
	return append(slices.DeleteFunc(slices.Clone(nodes), func(id cluster.ID) bool { return id == able[0] }), able[0])
}
