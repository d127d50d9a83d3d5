// This file defines the routes of backup destinations and policies.

package api

import (
	"context"
	"slices"
	"strconv"
	"strings"

	"github.com/cluster/cluster/cluster"
)

// The routes of backup destinations and policies. If authentication is not required, those that need
// WriteOperator are still limited to operators.
var (
	DestinationsList = Route{Method: "GET", Path: "/v1/backup/destinations", Needs: WriteOperator, Global: true}
	// DestinationWrite tests and creates a destination, or with ?replace=true also replaces one.
	DestinationWrite  = Route{Method: "PUT", Path: "/v1/backup/destination/{destination}", Needs: WriteOperator, Kind: Write, Global: true}
	DestinationDelete = Route{Method: "DELETE", Path: "/v1/backup/destination/{destination}", Needs: WriteOperator, Kind: Write, Global: true}
	DestinationTest   = Route{Method: "PUT", Path: "/v1/backup/destination/{destination}/test", Needs: WriteOperator, Kind: Write, Global: true}

	BackupSettingsRead  = Route{Method: "GET", Path: "/v1/backup/settings", Needs: ReadVolume}
	BackupPolicyWrite   = Route{Method: "PUT", Path: "/v1/backup/policy/volumes", Needs: WriteOperator, Kind: Write, Global: true}
	SnapshotPolicyWrite = Route{Method: "PUT", Path: "/v1/backup/policy/snapshots", Needs: WriteOperator, Kind: Write, Global: true}
	VolumePolicyWrite   = Route{Method: "PUT", Path: "/v1/backup/volume/{volume}/policy", Needs: WriteVolume, Kind: Write}
)

func backupSettingsRoutes() []Route {
	return []Route{DestinationsList, DestinationWrite, DestinationDelete, DestinationTest,
		BackupSettingsRead, BackupPolicyWrite, SnapshotPolicyWrite, VolumePolicyWrite}
}

// DestinationSettings are the settings of a backup destination that are not secret.
type DestinationSettings struct {
	// Location is s3://BUCKET/PREFIX, or the absolute path of a directory on the nodes. For restic, it can
	// also start with sftp: or rest:.
	Location        string
	Endpoint        string   `json:",omitempty"` // "" selects Amazon S3
	Region          string   `json:",omitempty"`
	AddressingStyle string   `json:",omitempty"` // auto, path or virtual
	Recipients      []string `json:",omitempty"` // the age public keys that volume backups are encrypted to

	// Format is that of volume backups: "" for archives, or FormatRestic, which the other fields need.
	Format         string `json:",omitempty"`
	AppendOnly     bool   `json:",omitempty"` // nothing can be deleted, so no backup expires
	BandwidthLimit int64  `json:",omitempty"` // of each upload, in bytes per second; 0 means none
	HostKey        string `json:",omitempty"` // the SFTP server's public key
}

// FormatRestic is the format of a destination that has a restic repository for each volume.
const FormatRestic = "restic"

// IsRestic reports whether the destination has that format. It is false for nil.
func (d *DestinationConfig) IsRestic() bool { return d != nil && d.Format == FormatRestic }

// DescribeFormat returns the format for display.
func (d DestinationSettings) DescribeFormat() string {
	switch {
	case d.Format == "":
		return "archive"
	case d.AppendOnly:
		return d.Format + " (append-only: nothing expires)"
	}
	return d.Format
}

// DestinationCredentials are encrypted at rest, and no route returns them to a user.
type DestinationCredentials struct {
	AccessKeyID     string `json:",omitempty"`
	SecretAccessKey string `json:",omitempty"`
	SessionToken    string `json:",omitempty"`

	// Password is what the passwords of restic repositories are derived from. It stays on the servers.
	Password     string `json:",omitempty"`
	RESTUsername string `json:",omitempty"`
	RESTPassword string `json:",omitempty"`
	SSHKey       string `json:",omitempty"` // a private key without a passphrase, for SFTP
}

// DestinationConfig has everything that is needed to use a destination. It is the body of
// DestinationWrite.
type DestinationConfig struct {
	DestinationSettings
	DestinationCredentials
	// RepositoryPasswords has, by name, the restic repositories that a node may open. Only servers set it.
	RepositoryPasswords map[string]string `json:",omitempty"`
}

// Setting returns the value for one of the standard S3 environment variables, as archive.Open needs.
func (d DestinationConfig) Setting(name string) string {
	return map[string]string{
		"AWS_ENDPOINT_URL": d.Endpoint, "AWS_REGION": d.Region, "AWS_S3_ADDRESSING_STYLE": d.AddressingStyle,
		"AWS_ACCESS_KEY_ID": d.AccessKeyID, "AWS_SECRET_ACCESS_KEY": d.SecretAccessKey, "AWS_SESSION_TOKEN": d.SessionToken,
	}[name]
}

// Destination is a backup destination in a list.
type Destination struct {
	Name string
	DestinationSettings
	UsedBy []string // the policies that name it, for display
}

// DestinationResult is the outcome of testing a destination on one node.
type DestinationResult struct {
	Node  string
	Error string `json:",omitempty"`
	// Warning is a risk for the backups that the node writes, although the test has passed.
	Warning string `json:",omitempty"`
}

// BackupSettings are the cluster-wide policies. Each is nil if it is not set.
type BackupSettings struct {
	Volumes      *cluster.BackupPolicy // the default for all volumes
	Snapshots    *cluster.BackupPolicy // for the cluster state
	Destinations []string              // the names that a policy can use
	// Formats are those that a destination can have besides archives. Releases up to 0.4.0 omit them.
	Formats []string `json:",omitempty"`
}

// CheckPolicy returns an error if a volume cannot have the policy.
func (s BackupSettings) CheckPolicy(p cluster.BackupPolicy) error {
	if err := p.Validate(); err != nil || p.Off || p.Destination == "" && s.Volumes != nil {
		return err
	}
	remedy := "an operator can add one with `cluster backup destination add`"
	if len(s.Destinations) > 0 {
		remedy = "use " + strings.Join(s.Destinations, " or ")
	}
	switch {
	case p.Destination == "":
		return cluster.Errorf(cluster.CodeInvalid, "a destination is required: %s", remedy)
	case !slices.Contains(s.Destinations, p.Destination):
		return cluster.Errorf(cluster.CodeInvalid, "backup destination %.64q does not exist: %s", p.Destination, remedy)
	}
	return nil
}

// BackupPolicyRequest is the body of the routes that write a policy.
type BackupPolicyRequest struct {
	Policy *cluster.BackupPolicy // nil removes it
	// Passphrase encrypts snapshots. It is encrypted at rest, and "" keeps the stored one.
	Passphrase string `json:",omitempty"`
}

// SnapshotSchedule is the policy for cluster snapshots with its secrets. No route returns it.
type SnapshotSchedule struct {
	Policy      cluster.BackupPolicy // with its defaults
	Passphrase  string
	Destination DestinationConfig
}

const featureBackupPolicies = "backup destinations and policies"

// Destinations lists the backup destinations by name.
func (c *Client) Destinations(ctx context.Context) ([]Destination, error) {
	out, _, err := read[[]Destination](ctx, c, DestinationsList.Path, Query{})
	return out, explainMissingRoute(err, featureBackupPolicies)
}

// PutDestination tests a destination, and stores it unless it fails on all nodes. Without replace, it
// fails if the name exists.
func (c *Client) PutDestination(ctx context.Context, name string, d DestinationConfig, replace bool) (out []DestinationResult, err error) {
	if d.Format != "" {
		if err := c.checkLeaderKnows05(ctx); err != nil {
			return nil, err
		}
	}
	_, err = c.Put(ctx, DestinationWrite.URL(name), Query{}.with("replace", strconv.FormatBool(replace)), d, &out)
	return out, explainMissingRoute(err, featureBackupPolicies)
}

// TestDestination writes, lists, reads and deletes a small file in a destination.
func (c *Client) TestDestination(ctx context.Context, name string) (out []DestinationResult, err error) {
	_, err = c.Put(ctx, DestinationTest.URL(name), Query{}, nil, &out)
	return out, explainMissingRoute(err, featureBackupPolicies)
}

// DeleteDestination deletes a destination, but not its files. It fails while a policy names it and,
// without force, while it has the newest backup of a volume.
func (c *Client) DeleteDestination(ctx context.Context, name string, force bool) error {
	_, err := c.Delete(ctx, DestinationDelete.URL(name), Query{}.with("force", strconv.FormatBool(force)), nil)
	return explainMissingRoute(err, featureBackupPolicies)
}

// BackupSettings reads the cluster-wide policies. The query's namespace is used only for authorization.
func (c *Client) BackupSettings(ctx context.Context, q Query) (BackupSettings, error) {
	out, _, err := read[BackupSettings](ctx, c, BackupSettingsRead.Path, q)
	return out, explainMissingRoute(err, featureBackupPolicies)
}

// SetBackupPolicy sets the default policy for volumes, or removes it if p is nil.
func (c *Client) SetBackupPolicy(ctx context.Context, p *cluster.BackupPolicy) (warnings []string, err error) {
	return c.putPolicy(ctx, BackupPolicyWrite.Path, BackupPolicyRequest{Policy: p})
}

// SetSnapshotPolicy sets the policy for cluster snapshots, or removes it if p is nil.
func (c *Client) SetSnapshotPolicy(ctx context.Context, p *cluster.BackupPolicy, passphrase string) error {
	_, err := c.putPolicy(ctx, SnapshotPolicyWrite.Path, BackupPolicyRequest{Policy: p, Passphrase: passphrase})
	return err
}

// SetVolumePolicy sets a volume's own backup policy, or removes it if p is nil.
func (c *Client) SetVolumePolicy(ctx context.Context, id cluster.ID, p *cluster.BackupPolicy) (warnings []string, err error) {
	return c.putPolicy(ctx, VolumePolicyWrite.URL(id.String()), BackupPolicyRequest{Policy: p})
}

// BackupPolicyResponse is the response of the routes that write a policy.
type BackupPolicyResponse struct {
	Warnings []string `json:",omitempty"` // about volumes that will not follow it
}

func (c *Client) putPolicy(ctx context.Context, url string, req BackupPolicyRequest) ([]string, error) {
	if req.Policy != nil && req.Policy.HasFields05() {
		if err := c.checkLeaderKnows05(ctx); err != nil {
			return nil, err
		}
	}
	out, err := put[BackupPolicyResponse](ctx, c, url, Query{}, req)
	return out.Warnings, explainMissingRoute(err, featureBackupPolicies)
}

// checkLeaderKnows05 fails for a leader of 0.4.0, which would drop the newer settings, and store the rest.
// A token that may read no volumes cannot tell.
func (c *Client) checkLeaderKnows05(ctx context.Context) error {
	settings, err := c.BackupSettings(ctx, Query{Namespace: cluster.AllNamespaces})
	switch {
	case cluster.CodeOf(err) == cluster.CodeForbidden:
		return nil
	case err == nil && len(settings.Formats) == 0:
		return cluster.NeedsUpgrade("the leader runs a version without these backup settings: upgrade all servers first")
	}
	return err
}
