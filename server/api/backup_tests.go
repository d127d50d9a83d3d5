// This file defines the routes of test restores.

package api

import (
	"context"
	"time"

	"github.com/cluster/cluster/cluster"
)

var (
	// BackupTestStart takes a [BackupTestRequest], and returns a [BackupTest].
	BackupTestStart = Route{Method: "PUT", Path: "/v1/backup/volume/{volume}/test", Needs: WriteVolume, Kind: Write}
	// BackupTestRead returns the volume's latest [BackupTest], or null.
	BackupTestRead = Route{Method: "GET", Path: "/v1/backup/volume/{volume}/test", Needs: ReadVolume}

	// The leader calls the following on nodes. Their types are in package testrestore.

	// NodeArchiveSample takes an ArchiveRequest, and streams a Sample in the frames of package backupstream.
	NodeArchiveSample = Route{Method: "PUT", Path: "/v1/client/archive/sample", Needs: ActAsServer, Kind: OnNode, Global: true}
	// NodeVolumeSpace returns a Space.
	NodeVolumeSpace = Route{Method: "GET", Path: "/v1/client/volume-space", Needs: ActAsServer, Kind: OnNode, Global: true}
	// NodeBackupChecks takes Checks for a test's allocation, and streams a Report in the same frames.
	NodeBackupChecks = Route{Method: "PUT", Path: "/v1/client/backup-checks/{alloc}", Needs: ActAsServer, Kind: OnNode, Global: true}
)

func backupTestRoutes() []Route {
	return []Route{BackupTestStart, BackupTestRead, NodeArchiveSample, NodeVolumeSpace, NodeBackupChecks}
}

// BackupTestRequest asks for a test restore.
type BackupTestRequest struct {
	Backup   string `json:",omitempty"` // a name from VolumeBackupsList; "" is the newest
	Identity string `json:",omitempty"` // the age private keys for an encrypted backup; never stored
	Sample   bool   `json:",omitempty"` // restores nothing, and starts no service
	// Command runs in the copy of the service once that is healthy. It needs AllocExec for the service's job.
	Command []string `json:",omitempty"`
}

// BackupTest is a test restore that the current leader runs or has run. It continues if the caller
// disconnects.
type BackupTest struct {
	Requested time.Time
	Phase     string                    `json:",omitempty"` // for display
	Bytes     int64                     `json:",omitempty"` // of the phase, so far
	Result    *cluster.BackupTestResult `json:",omitempty"` // nil until it has ended

	ErrorReason cluster.ErrorReason `json:",omitempty"` // of Result.Error
	// Output is the end of what the command, a failed check or a failed service has printed. Reading it needs
	// ReadLogs for the service's job, or AllocExec if the request had a command.
	Output string `json:",omitempty"`
}

// TestBackup starts a test restore of a volume. Poll BackupTest for its result.
func (c *Client) TestBackup(ctx context.Context, id cluster.ID, req BackupTestRequest) (*BackupTest, error) {
	out, err := put[BackupTest](ctx, c, BackupTestStart.URL(id.String()), Query{}, req)
	return out, explainMissingRoute(err, "test restores")
}

// BackupTest returns the current leader's latest test of the volume, or nil.
func (c *Client) BackupTest(ctx context.Context, id cluster.ID) (*BackupTest, error) {
	out, _, err := read[*BackupTest](ctx, c, BackupTestRead.URL(id.String()), Query{})
	return out, err
}
