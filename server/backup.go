// This file saves backups of the cluster state and restores them into the same cluster.

package server

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/backup"
	"github.com/cluster/cluster/server/internal/metakey"
	"github.com/cluster/cluster/server/link"
	"github.com/cluster/cluster/server/pki"
	"github.com/cluster/cluster/server/state"
	"github.com/cluster/cluster/server/vars"
)

// backupManager saves and restores backups, including those of another cluster (see
// restore_cluster.go). It is safe for concurrent use.
type backupManager struct {
	logger         *slog.Logger
	dir            string // the server's directory
	identity       *link.Identity
	state          *stateClient
	nodes          *nodeDirectory
	raftNode       *raftNode
	commits        *committer // for entries that bypass the audit log
	ca             *caManager
	leadership     func() Leadership      // see [Server.Leadership]
	checkSupported func(state.Kind) error // returns nil if all Raft peers support the command kind

	restart chan struct{} // has capacity 1; signaled to restart as a server of another cluster
}

// Backup returns the state as a backup file; see package backup. version is the version of this
// binary. It fails with CodeUnavailable while this server does not have the CA key.
func (s *Server) Backup(sn *state.Snapshot, version, passphrase string) ([]byte, error) {
	return s.backups.save(sn, version, passphrase)
}

// save implements [Server.Backup].
func (bm *backupManager) save(sn *state.Snapshot, version, passphrase string) ([]byte, error) {
	authority, err := bm.ca.openForSecrets()
	if err != nil {
		return nil, fmt.Errorf("save backup: %w", err)
	}
	about := backup.About{At: time.Now().UTC().Truncate(time.Second), Cluster: bm.identity.Cluster(), Version: version, Index: sn.Index(), Allocs: sn.AllocCount()}
	if text := sn.Meta(metakey.Epoch); text != nil {
		if err := json.Unmarshal(text, &about.Epoch); err != nil {
			return nil, fmt.Errorf("save backup: read %q from the state: %w", metakey.Epoch, err)
		}
	}
	for range sn.Jobs(cluster.AllNamespaces, "") {
		about.Jobs++
	}
	for range sn.Nodes() {
		about.Nodes++
	}
	for range vars.Records(sn, cluster.AllNamespaces, "") {
		about.Variables++
	}
	return backup.Write(about, authority, passphrase, bm.nodeAddresses(), sn.Persist)
}

// nodeAddresses returns the addresses of the nodes that gossip knows.
func (bm *backupManager) nodeAddresses() []backup.NodeAddress {
	addresses := []backup.NodeAddress{}
	for id, m := range bm.nodes.membersByID() {
		if m.State == cluster.MemberLeft || m.Left || m.RPC == "" {
			continue
		}
		address := backup.NodeAddress{Node: id, RPC: m.RPC}
		if bm.nodes.gossipAddress != nil {
			address.Gossip = bm.nodes.gossipAddress(id)
		}
		addresses = append(addresses, address)
	}
	slices.SortFunc(addresses, func(a, b backup.NodeAddress) int { return a.Node.Compare(b.Node) })
	return addresses
}

// restorePartSize is the number of snapshot bytes in one log entry during a restore.
const restorePartSize = 512 << 10

// Restore replaces the state with a backup of this cluster. All servers do so at the same log
// entry. The whole file is verified first. The passphrase may be empty, because a cluster can
// decrypt its own backups. request is an ID that makes retries safe.
//
// If the backup belongs to another cluster and this server is newly bootstrapped, the server
// becomes a server of that cluster; see restoreForeignBackup. It must be called on the leader.
func (s *Server) Restore(ctx context.Context, request string, file []byte, passphrase string) error {
	archive, err := backup.Read(file)
	if err != nil {
		return err
	}
	return s.RestoreArchive(ctx, request, archive, passphrase)
}

// RestoreArchive is like Restore, for a file that is already verified and need not be in memory.
func (s *Server) RestoreArchive(ctx context.Context, request string, archive *backup.Archive, passphrase string) error {
	return s.backups.restore(ctx, request, archive, passphrase)
}

// restore implements [Server.RestoreArchive].
func (bm *backupManager) restore(ctx context.Context, request string, archive *backup.Archive, passphrase string) error {
	if _, done := bm.state.snapshot().CachedResult(request, time.Now().UnixNano()); done {
		return nil
	}
	if !bm.isOwnBackup(archive) {
		return bm.restoreForeignBackup(archive, passphrase)
	}
	authority, err := bm.openOrRestoreCA(ctx, archive, passphrase)
	if err != nil {
		return err
	}
	var found *backup.Contents
	if passphrase != "" && archive.Lock != nil {
		found, err = archive.Open(passphrase)
	} else {
		found, err = archive.OpenOwn(authority)
	}
	if err != nil {
		return err
	}
	old := state.New()
	if err := old.Restore(bytes.NewReader(found.State)); err != nil {
		return cluster.Errorf(cluster.CodeRejected, "restore backup: %w", err)
	}
	return bm.replaceState(ctx, request, found.State, old.Snapshot())
}

// RestoreKey restores only the CA key from a backup, if this server has lost it. It must be called
// on the leader.
func (s *Server) RestoreKey(ctx context.Context, file []byte, passphrase string) error {
	archive, err := backup.Read(file)
	if err != nil {
		return err
	}
	return s.RestoreArchiveKey(ctx, archive, passphrase)
}

// RestoreArchiveKey is like RestoreKey, for a file that is already verified and need not be in
// memory.
func (s *Server) RestoreArchiveKey(ctx context.Context, archive *backup.Archive, passphrase string) error {
	return s.backups.restoreKey(ctx, archive, passphrase)
}

// restoreKey implements [Server.RestoreArchiveKey].
func (bm *backupManager) restoreKey(ctx context.Context, archive *backup.Archive, passphrase string) error {
	if !bm.isOwnBackup(archive) {
		return cluster.Errorf(cluster.CodeRejected, "restore key: the backup belongs to cluster %s, but this is cluster %s", archive.Cluster, bm.identity.Cluster())
	}
	_, err := bm.openOrRestoreCA(ctx, archive, passphrase)
	return err
}

// isOwnBackup reports whether the backup belongs to this server's cluster.
func (bm *backupManager) isOwnBackup(archive *backup.Archive) bool {
	return archive.Authority == string(pki.PEM(bm.identity.Authority()))
}

// openOrRestoreCA returns the CA. If this server has lost its seal key or never received the CA key, it
// restores the CA key from the backup, which must belong to this cluster. It runs on the leader.
func (bm *backupManager) openOrRestoreCA(ctx context.Context, archive *backup.Archive, passphrase string) (*pki.Authority, error) {
	authority, err := bm.ca.keys.open()
	if err == nil {
		return authority, nil
	}
	if archive.Lock != nil && passphrase == "" {
		return nil, cluster.Errorf(cluster.CodeRejected, "restore backup: this server has lost the key that decrypts its cluster's backups: pass -passphrase-file with the passphrase that the backup was saved with")
	}
	found, err := archive.Open(passphrase)
	if err != nil {
		return nil, err
	}
	sealKey, err := bm.ca.keys.newSealKey()
	if err != nil {
		return nil, fmt.Errorf("restore key: %w", err)
	}
	sealed, err := found.Authority.Seal(sealKey)
	if err != nil {
		return nil, fmt.Errorf("restore key: %w", err)
	}
	key := metakey.CAKeyPrefix + bm.identity.ID().String()
	if _, err := bm.state.apply(ctx, &state.SetMeta{At: time.Now().UnixNano(), Key: key, Value: sealed}); err != nil {
		return nil, fmt.Errorf("restore key: %w", err)
	}
	bm.logger.Warn("CA key restored from a backup", "index", archive.Index)
	return found.Authority, bm.ca.keys.saveSealedKey(sealed)
}

// replaceState replaces the state with the encoded snapshot saved. old is the same snapshot,
// decoded.
func (bm *backupManager) replaceState(ctx context.Context, request string, saved []byte, old *state.Snapshot) error {
	now := time.Now()
	command := &state.ReplaceState{At: now.UnixNano(), RequestID: request, Name: rand.Text(), Parts: (len(saved) + restorePartSize - 1) / restorePartSize, Evals: evalsForAllJobs(old, now)}
	command.Keep = metakey.KeptOnRestore()
	if err := bm.checkSupported(old.RestoreNeeds()); err != nil {
		return cluster.Errorf(cluster.CodeOf(err), "restore backup: %w", err)
	}
	if err := bm.advanceLogTo(ctx, old.Index()); err != nil {
		return fmt.Errorf("restore backup: nothing was changed: %w", err)
	}
	command.Stops = allocsStoppedSince(old, bm.state.snapshot()) // advancing the log may have taken a while
	number := 0
	for part := range slices.Chunk(saved, restorePartSize) {
		if err := bm.commitUnaudited(ctx, state.PutPart(now.UnixNano(), command.Name, number, part)); err != nil {
			return errors.Join(fmt.Errorf("restore backup: nothing was changed: %w", err), bm.deleteRestoreParts(context.WithoutCancel(ctx)))
		}
		number++
	}
	bm.logger.Warn("restoring the cluster state from a backup", "index", old.Index())
	if _, err := bm.state.apply(ctx, command); err != nil {
		return errors.Join(fmt.Errorf("restore backup: %w", err), bm.deleteRestoreParts(context.WithoutCancel(ctx)))
	}
	return nil
}

// maxSkippedEntries limits the empty entries that advanceLogTo writes. This many take a minute on a
// busy host, and about 200 MB of log until the next compaction.
const maxSkippedEntries = 1 << 20

// advanceLogTo appends empty entries until the log has reached the index. The indexes in a state
// are those of the log entries that produced it, and must never decrease. A backup is ahead of its
// own cluster if the cluster was restored from an older backup.
func (bm *backupManager) advanceLogTo(ctx context.Context, index uint64) error {
	log := bm.raftNode.raft
	if now := log.LastIndex(); index > now+maxSkippedEntries {
		return cluster.Errorf(cluster.CodeRejected, "the backup is %d changes ahead of this cluster, which was restored from a much older one: restore it on a new host, "+
			"after starting `cluster agent -bootstrap` there", index-now)
	}
	for log.LastIndex() < index {
		var last raft.Future
		for range min(index-log.LastIndex(), maxInFlight) {
			last = log.Barrier(applyTimeout)
		}
		if err := translateRaftError(last.Error()); err != nil {
			return err
		}
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
	}
	return nil
}

// allocsStoppedSince returns stops for the allocations that were running in the old state and no
// longer are. It omits allocations that have completed their work since, because their nodes
// report that.
func allocsStoppedSince(old, now *state.Snapshot) (stops []cluster.Stop) {
	for a := range old.Allocs() {
		present := now.Alloc(a.ID)
		done := present != nil && present.ClientStatus == cluster.ClientComplete && present.DesiredStatus == cluster.DesiredRun && (a.Job.Type == cluster.JobTypeBatch || present.RanToCompletion())
		if !a.Terminal() && !done && (present == nil || present.Terminal()) {
			stops = append(stops, cluster.Stop{ID: a.ID, Description: "stopped after the restored backup was taken", Lost: true})
		}
	}
	return stops
}

// evalsForAllJobs returns an evaluation for every runnable job, because the running allocations
// differ from those in the backup.
func evalsForAllJobs(sn *state.Snapshot, now time.Time) (evals []cluster.Evaluation) {
	seed := randomSeed()
	for job := range sn.Jobs(cluster.AllNamespaces, "") {
		if !job.Stop && !job.IsTemplate() {
			evals = append(evals, job.NewEval(cluster.IDFrom(seed, uint32(len(evals))), cluster.TriggerJobRegister, now))
		}
	}
	return evals
}

// commitUnaudited commits a command without an audit log record.
func (bm *backupManager) commitUnaudited(ctx context.Context, command state.Command) error {
	text, err := state.Encode(command)
	if err != nil {
		return err
	}
	reply, err := bm.commits.apply(ctx, text)
	if err == nil {
		err = reply.Err
	}
	return err
}

// deleteRestoreParts deletes the uploaded snapshot parts of a restore that failed or whose leader
// has stopped. It runs on the leader.
func (bm *backupManager) deleteRestoreParts(ctx context.Context) error {
	for _, key := range bm.state.snapshot().Parts() {
		if err := bm.commitUnaudited(ctx, &state.SetMeta{At: time.Now().UnixNano(), Key: key}); err != nil {
			return fmt.Errorf("discard uploaded backup parts: %w", err)
		}
	}
	return nil
}

// lastRestoreIndex returns the index at which the state was last replaced, or 0 if it never was.
func lastRestoreIndex(sn *state.Snapshot) uint64 {
	if sn.Meta(state.MetaReplaced) == nil {
		return 0
	}
	return sn.KeyIndex(state.MetaKey(state.MetaReplaced))
}

// waitForRestore returns when the state is replaced or ctx is done. A restore invalidates the
// leader's in-memory state, so the leader loop then restarts.
func (bm *backupManager) waitForRestore(ctx context.Context) {
	key := state.MetaKey(state.MetaReplaced)
	sn := bm.state.snapshot()
	for initial := lastRestoreIndex(sn); ctx.Err() == nil && lastRestoreIndex(sn) == initial; {
		sn, _ = bm.state.store.Wait(ctx, sn.KeyIndex(key), key)
	}
}

// RecordBackup records a backup that was written and read back. It must be called on the leader.
func (s *Server) RecordBackup(ctx context.Context, kept api.KeptBackup) error {
	return s.backups.recordBackup(ctx, kept)
}

// recordBackup implements [Server.RecordBackup].
func (bm *backupManager) recordBackup(ctx context.Context, kept api.KeptBackup) error {
	text, err := json.Marshal(kept)
	if err != nil {
		return fmt.Errorf("record backup: %w", err)
	}
	_, err = bm.state.apply(ctx, &state.SetMeta{At: time.Now().UnixNano(), Key: metakey.Backup, Value: text})
	return err
}

// ReportBackup asks the leader to record a backup that this server has written and read back.
func (s *Server) ReportBackup(ctx context.Context, kept api.KeptBackup) error {
	return s.backups.reportBackup(ctx, kept)
}

// reportBackup implements [Server.ReportBackup].
func (bm *backupManager) reportBackup(ctx context.Context, kept api.KeptBackup) error {
	leader := bm.leadership()
	if leader.Self {
		return bm.recordBackup(ctx, kept)
	}
	if leader.ID.IsZero() {
		return errNoLeader
	}
	transport := bm.nodes.dialer.Transport()
	defer transport.CloseIdleConnections()
	client, err := api.New(api.Config{Address: link.URL(leader.ID), HTTP: &http.Client{Transport: transport}})
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, leaderRequestTimeout)
	defer cancel()
	return client.NoteBackup(ctx, kept, true)
}

// NewestBackup returns the newest backup that was read back, or nil if there is none.
func NewestBackup(sn *state.Snapshot) (*api.KeptBackup, error) {
	kept, _, err := readMeta[api.KeptBackup](sn, metakey.Backup)
	return kept, err
}
