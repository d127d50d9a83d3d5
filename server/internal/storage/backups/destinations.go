// Package backups is the servers' side of backups: it stores destinations and policies, decides which
// policy applies to a volume and when its backup is late, and finds the nodes that can read its
// backups. Everything is a function of a state snapshot. Callers authorize, and commit the changes.
package backups

import (
	"encoding/json"
	"errors"
	"fmt"
	"path"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/storage/resticspec"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/metakey"
	"github.com/cluster/cluster/server/state"
)

// Limits of the stored destinations.
const (
	maxDestinations    = 32
	maxDestinationSize = 16 << 10 // bytes of JSON
)

// Sealer encrypts secrets for the state, so that only servers can read them.
type Sealer interface {
	SealSecret(purpose string, secret []byte) ([]byte, error)
	OpenSecret(purpose string, sealed []byte) ([]byte, error)
}

// storedDestination is the value of a key with metakey.DestinationPrefix.
type storedDestination struct {
	api.DestinationSettings
	Sealed []byte // api.DestinationCredentials

	name string
}

func credentialsPurpose(name string) string { return "backup destination: " + name }

func isS3(location string) bool { return strings.HasPrefix(location, "s3://") }

// IsRemote reports whether a location is a bucket, or on an SFTP or REST server, and not a directory.
func IsRemote(location string) bool {
	return isS3(location) || resticspec.IsSFTP(location) || resticspec.IsREST(location)
}

// cleanLocation returns the form in which nodes report a location.
func cleanLocation(location string) string {
	if location == "" || IsRemote(location) {
		return strings.TrimRight(location, "/")
	}
	return path.Clean(location)
}

func storedDestinations(sn *state.Snapshot) (all []storedDestination) {
	for key, value := range sn.Metas(metakey.DestinationPrefix) {
		d := storedDestination{name: strings.TrimPrefix(key, metakey.DestinationPrefix)}
		if json.Unmarshal(value, &d) == nil {
			all = append(all, d)
		}
	}
	return all
}

func findDestination(sn *state.Snapshot, name string) (d storedDestination, err error) {
	if json.Unmarshal(sn.Meta(metakey.DestinationPrefix+name), &d) != nil {
		return d, cluster.Errorf(cluster.CodeNotFound,
			"backup destination %.64q not found: `cluster backup destination list` shows the destinations", name)
	}
	return d, nil
}

// Destinations returns the destinations without their credentials, sorted by name.
func Destinations(sn *state.Snapshot) []api.Destination {
	all := []api.Destination{}
	for _, d := range storedDestinations(sn) {
		all = append(all, api.Destination{Name: d.name, DestinationSettings: d.DestinationSettings, UsedBy: policiesUsing(sn, d.name)})
	}
	return all
}

// OpenDestination returns a destination with its credentials, for a node. Instead of the password of a
// restic destination, it has those of the given repositories.
func OpenDestination(sn *state.Snapshot, sealer Sealer, name string, repositories ...string) (*api.DestinationConfig, error) {
	d, err := unsealDestination(sn, sealer, name)
	if err != nil {
		return nil, err
	}
	return ForRepositories(*d, repositories...), nil
}

func unsealDestination(sn *state.Snapshot, sealer Sealer, name string) (*api.DestinationConfig, error) {
	d, err := findDestination(sn, name)
	if err != nil {
		return nil, err
	}
	opened := &api.DestinationConfig{DestinationSettings: d.DestinationSettings}
	text, err := sealer.OpenSecret(credentialsPurpose(name), d.Sealed)
	if err == nil {
		err = json.Unmarshal(text, &opened.DestinationCredentials)
	}
	if err != nil {
		return nil, fmt.Errorf("decrypt the credentials of backup destination %q: %w", name, err)
	}
	return opened, nil
}

// checkDestination leaves the bucket's settings and the recipients to the test on a node.
func checkDestination(name string, d api.DestinationConfig) error {
	hasS3Settings := d.Endpoint+d.Region+d.AddressingStyle+d.AccessKeyID+d.SecretAccessKey+d.SessionToken != ""
	switch text, _ := json.Marshal(d); { // it cannot fail for these types
	case !cluster.IsName(name, "-_"):
		return fmt.Errorf("the name must be 1 to %d letters, digits, dashes and underscores", cluster.MaxNameLength)
	case len(text) > maxDestinationSize:
		return fmt.Errorf("its settings exceed the limit of %d KB", maxDestinationSize>>10)
	case isS3(d.Location) && strings.ContainsAny(d.Location, "@?"):
		return errors.New("the location must be s3://BUCKET/PREFIX, without credentials or parameters")
	case isS3(d.Location):
	case strings.HasPrefix(d.Location, "s3:"): // restic's own syntax
		return errors.New("the location must be s3://BUCKET/PREFIX: set the server with -endpoint")
	case !IsRemote(d.Location) && !path.IsAbs(d.Location):
		return errors.New("the location must be s3://BUCKET/PREFIX, or an absolute directory path such as /mnt/backup; " +
			"with -format restic, it can also be on an SFTP or REST server")
	case hasS3Settings && !IsRemote(d.Location):
		return errors.New("a directory has no endpoint, region or credentials: remove them, or use s3://BUCKET/PREFIX")
	case hasS3Settings:
		return errors.New("only a bucket has an endpoint, a region or an access key: remove them")
	}
	return checkFormat(d)
}

// PutDestination returns the swaps that store a destination. All servers must support typed fields,
// which the swaps enable, because the history of backups is one.
func PutDestination(sn *state.Snapshot, sealer Sealer, name string, d api.DestinationConfig, replace bool) ([]state.MetaSwap, error) {
	key := metakey.DestinationPrefix + name
	switch err := checkDestination(name, d); {
	case err != nil:
		return nil, cluster.Errorf(cluster.CodeInvalid, "%w", err)
	case sn.Meta(key) != nil && !replace:
		return nil, cluster.Errorf(cluster.CodeRejected, "it exists: use another name, or -replace")
	case sn.Meta(key) == nil && len(storedDestinations(sn)) >= maxDestinations:
		return nil, cluster.Errorf(cluster.CodeRejected, "the limit is %d destinations: remove one first", maxDestinations)
	}
	if p := readPolicies(sn).Snapshots; p != nil && p.Destination == name && !canStoreFiles(d.DestinationSettings) {
		return nil, cluster.Errorf(cluster.CodeRejected, "the policy for snapshots uses it, and needs a bucket or a directory "+
			"that is not append-only: use another name")
	}
	if err := checkSameRepositories(sn, sealer, name, d); err != nil {
		return nil, err
	}
	credentials, err := json.Marshal(d.DestinationCredentials)
	if err != nil {
		return nil, err
	}
	stored := storedDestination{DestinationSettings: d.DestinationSettings}
	stored.Location = cleanLocation(d.Location)
	if stored.Sealed, err = sealer.SealSecret(credentialsPurpose(name), credentials); err != nil {
		return nil, err
	}
	text, err := json.Marshal(stored)
	return []state.MetaSwap{{Key: key, Old: sn.Meta(key), New: text},
		{Key: metakey.TypedFields, Old: sn.Meta(metakey.TypedFields), New: []byte("1")}}, err
}

// DeleteDestination returns the swaps that delete a destination that no policy names. Without force,
// it must not have the newest backup of a volume either.
func DeleteDestination(sn *state.Snapshot, name string, force bool) ([]state.MetaSwap, error) {
	d, err := findDestination(sn, name)
	if err != nil {
		return nil, err
	}
	if users := policiesUsing(sn, name); len(users) > 0 {
		return nil, cluster.Errorf(cluster.CodeRejected, "remove backup destination %q: it is used by the policy for %s: "+
			"change or remove that with `cluster backup policy` first", name, strings.Join(users, ", "))
	}
	for v := range sn.Volumes(cluster.AllNamespaces) {
		if !force && locationOf(v.History().Newest) == d.Location {
			return nil, cluster.Errorf(cluster.CodeRejected, "remove backup destination %q: it has the newest backup of %s: "+
				"back that volume up elsewhere first, or add -force", name, describeVolume(v))
		}
	}
	key := metakey.DestinationPrefix + name
	return []state.MetaSwap{{Key: key, Old: sn.Meta(key)}}, nil
}

// policiesUsing describes the subjects of the policies that name the destination.
func policiesUsing(sn *state.Snapshot, name string) []string {
	users := []string{}
	add := func(p *cluster.BackupPolicy, subject string) {
		if p != nil && !p.Off && p.Destination == name {
			users = append(users, subject)
		}
	}
	policies := readPolicies(sn)
	add(policies.Volumes, "all volumes")
	add(policies.Snapshots, "snapshots")
	for v := range sn.Volumes(cluster.AllNamespaces) {
		add(v.BackupPolicy, describeVolume(v))
	}
	return users
}

func describeVolume(v *cluster.Volume) string {
	if v.Namespace == cluster.DefaultNamespace {
		return "volume " + v.Name
	}
	return fmt.Sprintf("volume %s (namespace %s)", v.Name, v.Namespace)
}

// TestNodes returns the nodes that test a destination. All nodes test a directory. Only the leader and
// the nodes that back up to a bucket get its credentials.
func TestNodes(sn *state.Snapshot, leader cluster.ID, name, location string) []cluster.ID {
	writers := map[cluster.ID]bool{}
	for v := range sn.Volumes(cluster.AllNamespaces) {
		if p, _ := PolicyOf(sn, v); p.Destination == name {
			writers[v.Holder()] = true
		}
	}
	nodes := []cluster.ID{leader}
	for n := range sn.Nodes() {
		if n.ID != leader && canRead(n) && (writers[n.ID] || !IsRemote(location)) {
			nodes = append(nodes, n.ID)
		}
	}
	return nodes
}
