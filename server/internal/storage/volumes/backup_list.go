// This file lists a volume's backups through the nodes that can read them.

package volumes

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/storage/backups"
	"github.com/cluster/cluster/server/internal/storage/replicas"
	"github.com/cluster/cluster/server/state"
)

// ArchiveClient accesses backup destinations through nodes. The zero node is the leader. All methods
// are safe for concurrent use.
type ArchiveClient interface {
	backups.Sealer
	// Status returns what the volume's own node knows of its backups.
	Status(ctx context.Context, v *cluster.Volume) (*api.StoredBackups, error)
	// List returns the backups of the request's volume.
	List(ctx context.Context, node cluster.ID, req api.ArchiveRequest) ([]api.StoredBackup, error)
	// Verify reads a whole backup. It calls progress with the number of bytes so far.
	Verify(ctx context.Context, node cluster.ID, req api.ArchiveRequest, progress func(int64)) error
	// Read opens a backup, decrypted and decompressed. The caller closes it.
	Read(ctx context.Context, node cluster.ID, req api.ArchiveRequest) (io.ReadCloser, error)
	// Open calls api.NodeArchiveFiles or api.NodeArchiveExtract. The caller closes the response.
	Open(ctx context.Context, node cluster.ID, route api.Route, req api.ArchiveRequest) (io.ReadCloser, error)
	// CopyIn extracts a tar archive over a volume's content. A truncated archive changes nothing.
	CopyIn(ctx context.Context, v *cluster.Volume, from io.Reader) (warning string, err error)
	// Fill restores a volume on its node. After an error, the volume is unchanged.
	Fill(ctx context.Context, v *cluster.Volume, from io.Reader, replace bool) (warning string, err error)
}

// listTimeout limits a listing. It exceeds the nodes' own limit, whose errors say more.
const listTimeout = 12 * time.Second

// listing is the response of one reader.
type listing struct {
	reader  backups.Reader
	request api.ArchiveRequest
	found   []api.StoredBackup
	warning string // why found may be incomplete
	err     error
}

// list asks all readers of the locations at once, and returns their responses in order. A volume without
// an ID is searched by name.
func (s Search) list(ctx context.Context, sn *state.Snapshot, v *cluster.Volume, locations []string) (all []*listing) {
	var requests sync.WaitGroup
	for _, location := range locations {
		readers := backups.Readers(sn, v, location)
		if len(readers) == 0 {
			all = append(all, &listing{reader: backups.Reader{Location: location},
				err: fmt.Errorf("no running node can read %s: add it with `cluster backup destination add`", location)})
		}
		for _, reader := range readers {
			l := &listing{reader: reader}
			all = append(all, l)
			requests.Go(func() {
				if l.request, l.err = reader.Request(sn, s.Client, v); l.err == nil {
					ctx, cancel := context.WithTimeout(ctx, listTimeoutOf(l.request))
					defer cancel()
					if err := s.addReplacements(ctx, sn, l, v); err != nil {
						l.warning = fmt.Sprintf("if the volume was replaced after the restored snapshot, newer backups are not listed: %v", err)
					}
					l.request.ByName, l.request.Operator = v.ID.IsZero(), s.Operator
					l.found, l.err = s.Client.List(ctx, reader.Node, l.request)
				}
				l.err = onNode(sn, reader.Node, l.err)
			})
		}
	}
	requests.Wait()
	return all
}

// ListBackups returns the backups of the volume and its predecessors, whether or not its node responds.
func (m *Manager) ListBackups(ctx context.Context, client ArchiveClient, v *cluster.Volume) *api.StoredBackups {
	sn, stored := m.core.Snapshot(), &api.StoredBackups{}
	var holder sync.WaitGroup
	if v.State == cluster.VolumeReady && !v.Lost(sn.Node(v.Holder())) {
		holder.Go(func() {
			ctx, cancel := context.WithTimeout(ctx, listTimeout)
			defer cancel()
			if own, err := client.Status(ctx, v); err == nil {
				stored = own
			} else {
				stored.ListError = err.Error()
			}
			if stored.ListError != "" {
				stored.ListError = "node " + replicas.NodeName(sn, v.Holder()) + ": " + stored.ListError
			}
		})
	}
	listings := Search{Client: client}.list(ctx, sn, v, backups.Locations(sn, v))
	holder.Wait()
	mergeListings(stored, listings)
	if warning := DescribeUnreachableBackup(sn, v); warning != "" {
		stored.Warnings = append(stored.Warnings, warning)
	}
	if p, _ := backups.PolicyOf(sn, v); !p.Off && v.Lost(sn.Node(v.Holder())) {
		stored.Schedule = p.DescribeSchedule()
		stored.Recipients = BackupHosts(sn, []*cluster.Volume{v})[v.ID].Recipients
	}
	if op := m.Recovery(v.Namespace, v.ID); op != nil && (stored.Operation == nil || op.Started.After(stored.Operation.Started)) {
		stored.Operation = op
	}
	return stored
}

// DescribeUnreachableBackup returns a warning if the volume's newest backup is on a disk of a node that
// is down, and otherwise "". Other nodes can have an empty directory at the same path.
func DescribeUnreachableBackup(sn *state.Snapshot, v *cluster.Volume) string {
	h := v.History()
	if node := sn.Node(h.NodeID); h.Newest == nil || h.Newest.Disk == "" || node != nil && node.Alive() {
		return ""
	}
	return fmt.Sprintf("the newest backup is on a disk of node %s, which is down or was removed", replicas.NodeName(sn, h.NodeID))
}

// mergeListings adds the backups that the volume's own node has not listed. A location that no node
// can read is an error if nothing was found, and otherwise a warning.
func mergeListings(stored *api.StoredBackups, listings []*listing) {
	listed, settled := map[string]bool{}, map[string]bool{strings.TrimRight(stored.Destination, "/"): true}
	for _, b := range stored.Backups {
		listed[b.Name] = true
	}
	for _, l := range listings {
		settled[l.reader.Location] = settled[l.reader.Location] || l.err == nil
		stored.Destination = cmp.Or(stored.Destination, l.reader.Location)
		for _, b := range l.found {
			if !listed[b.Name] {
				listed[b.Name], b.Location = true, l.reader.Location
				stored.Backups = append(stored.Backups, b)
			}
		}
	}
	lists.SortStable(stored.Backups, func(a, b api.StoredBackup) int { return b.At.Compare(a.At) })
	var failures []string
	if stored.ListError != "" {
		failures = []string{stored.ListError}
	}
	for _, l := range listings {
		if !settled[l.reader.Location] {
			settled[l.reader.Location], failures = true, append(failures, l.err.Error())
		} else if l.err == nil && l.warning != "" {
			failures = lists.AppendUnique(failures, l.warning)
		}
	}
	if len(stored.Backups) == 0 {
		stored.Backups, stored.ListError = []api.StoredBackup{}, strings.Join(failures, "; ")
	} else {
		stored.Warnings, stored.ListError = failures, ""
	}
}

// AddBackups adds what the advice for a restore needs to an input that has its volumes.
func AddBackups(sn *state.Snapshot, in *cluster.DiagnosisInput) {
	in.BackupHosts, in.StoredBackups = BackupHosts(sn, in.Volumes), map[cluster.ID]bool{}
	for _, v := range in.Volumes {
		in.StoredBackups[v.ID] = (v.IsRestoreTarget() || v.Lost(sn.Node(v.Holder()))) && backups.IsStored(sn, v)
	}
}

// AdviseRestore returns the restore for a lost volume, which is the same as in a job's diagnosis.
func AdviseRestore(sn *state.Snapshot, v *cluster.Volume, now time.Time) cluster.RestoreAdvice {
	in := &cluster.DiagnosisInput{Now: now, Nodes: slices.Collect(sn.Nodes()), Node: sn.Node}
	for other := range sn.Volumes(v.Namespace) {
		if other.Name == v.Name {
			in.Volumes = append(in.Volumes, other)
		}
	}
	AddBackups(sn, in)
	return in.AdviseRestore(v)
}
