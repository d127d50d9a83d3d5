// This file restores a lost cluster from a backup onto a new server.

package server

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"time"

	"github.com/hashicorp/raft"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/files/atomicfile"
	"github.com/cluster/cluster/internal/timeutil/wakeup"
	"github.com/cluster/cluster/server/backup"
	"github.com/cluster/cluster/server/internal/metakey"
	"github.com/cluster/cluster/server/internal/raftstore"
	"github.com/cluster/cluster/server/link"
	"github.com/cluster/cluster/server/pki"
	"github.com/cluster/cluster/server/state"
)

// When all servers of a cluster are lost, a new server replaces them using a backup. The new server
// has bootstrapped an empty cluster of its own, which it discards. From the backup it takes the CA,
// which issues it a certificate, the gossip keys and the state, so surviving nodes accept it as one
// of their servers.
//
// The new files are staged in a separate directory, which is renamed when it is complete. The
// server then restarts ([ErrRestart]), and [FinishRestore] moves the staged files into place.

const (
	restoredDir         = "restored"     // the complete staging directory
	restoringDir        = "restored.tmp" // the staging directory while it is written
	restoredServerDir   = "server"       // its subdirectory of server files
	restoredIdentityDir = "identity"     // its subdirectory of identity files
	restoredLogTerm     = 1              // term of a log that starts from a backup
)

// restoreForeignBackup makes this server a server of the backup's cluster, provided that its own
// cluster is empty.
func (bm *backupManager) restoreForeignBackup(archive *backup.Archive, passphrase string) error {
	if why := bm.existingData(); why != "" {
		return cluster.Errorf(cluster.CodeRejected, "restore backup: it belongs to cluster %s, but this is cluster %s, which already has %s: restore it on a new host, "+
			"after starting `cluster agent -bootstrap` there; join other nodes afterwards", archive.Cluster, bm.identity.Cluster(), why)
	}
	found, err := archive.Open(passphrase)
	if err != nil {
		return err
	}
	if err := bm.stageBackup(archive, found, 0); err != nil {
		return err
	}
	bm.logger.Warn("restoring another cluster's backup; this server replaces that cluster's servers", "index", archive.Index)
	wakeup.Send(bm.restart)
	return nil
}

// stageBackup stages a decrypted backup, in an epoch after the given one.
func (bm *backupManager) stageBackup(archive *backup.Archive, found *backup.Contents, epoch uint64) error {
	old := state.New()
	if err := old.Restore(bytes.NewReader(found.State)); err != nil {
		return cluster.Errorf(cluster.CodeRejected, "restore backup: %w", err)
	}
	if err := bm.deleteOwnRecords(old); err != nil {
		return fmt.Errorf("restore backup: %w", err)
	}
	epoch = max(epoch, archive.Epoch+epochsToSkip(archive.At, time.Now()))
	if err := bm.stageRestore(found, old.Snapshot(), cluster.NextEpoch(epoch, rand.Uint32())); err != nil {
		return errors.Join(fmt.Errorf("restore backup: nothing was changed: %w", err), os.RemoveAll(filepath.Join(bm.dir, restoringDir)))
	}
	return nil
}

// deleteOwnRecords deletes the backup's records for this server's ID, which refer to different
// keys.
func (bm *backupManager) deleteOwnRecords(old *state.Store) error {
	self, now := bm.identity.ID().String(), time.Now().UnixNano()
	entry, err := state.Encode(&state.SetMeta{At: now, Key: metakey.CAKeyPrefix + self}, &state.SetMeta{At: now, Key: metakey.MemberPrefix + self})
	if err != nil {
		return err
	}
	_, err = old.Apply(old.Snapshot().Index()+1, entry)
	return err
}

// epochsToSkip returns the epochs to skip after a backup, one per minute of its age. The cluster
// may have been recovered since, or another server may have restored the same backup. Nodes that
// saw those epochs must consider this one newer.
func epochsToSkip(written, now time.Time) uint64 {
	return uint64(max(0, now.Sub(written)/time.Minute)) * cluster.NextEpoch(0, 0)
}

// existingData describes what a restore would destroy in this server's cluster, or returns "" if
// the cluster is empty.
func (bm *backupManager) existingData() string {
	sn := bm.state.snapshot()
	for job := range sn.Jobs(cluster.AllNamespaces, "") {
		return fmt.Sprintf("the job %q", job.ID)
	}
	for v := range sn.Volumes(cluster.AllNamespaces) {
		return fmt.Sprintf("the volume %q", v.Name)
	}
	for range sn.Metas(metakey.VariablePrefix) {
		return "variables"
	}
	for key := range sn.Metas(metakey.MemberPrefix) {
		if key != metakey.MemberPrefix+bm.identity.ID().String() {
			return "other nodes"
		}
	}
	return ""
}

// stageRestore writes the staging directory.
func (bm *backupManager) stageRestore(found *backup.Contents, old *state.Snapshot, epoch uint64) error {
	staging := filepath.Join(bm.dir, restoringDir)
	if err := os.RemoveAll(staging); err != nil {
		return err
	}
	dir, identityDir := filepath.Join(staging, restoredServerDir), filepath.Join(staging, restoredIdentityDir)
	if err := errors.Join(os.MkdirAll(dir, 0o700), os.MkdirAll(identityDir, 0o700)); err != nil {
		return err
	}
	if err := errors.Join(bm.stageLog(dir, old), bm.stageIdentity(identityDir, found, old)); err != nil {
		return err
	}
	sealKey, err := bm.ca.keys.ensureSealKey()
	if err != nil {
		return err
	}
	sealed, err := found.Authority.Seal(sealKey)
	if err != nil {
		return err
	}
	epochs, err := json.Marshal(epochFile{Epoch: epoch, Known: epoch, Behind: serverMembers(old)})
	if err != nil {
		return err
	}
	if err := errors.Join(
		atomicfile.WriteConcurrent(filepath.Join(dir, sealedCAKeyFile), sealed, atomicfile.SyncFile),
		atomicfile.WriteConcurrent(filepath.Join(dir, epochFileName), epochs, atomicfile.SyncFile),
	); err != nil {
		return err
	}
	return os.Rename(staging, filepath.Join(bm.dir, restoredDir))
}

// stageIdentity issues a certificate for this server's key from the backup's CA, and writes the
// identity to dir.
func (bm *backupManager) stageIdentity(dir string, found *backup.Contents, old *state.Snapshot) error {
	identity := bm.identity
	certificate, err := found.Authority.Issue(identity.ID(), pki.RoleServer, identity.Public(), time.Now())
	if err != nil {
		return err
	}
	ring, _, err := readMeta[cluster.Keyring](old, MetaKeyring)
	if err != nil {
		return err
	}
	if ring != nil {
		if err := link.WriteKeyring(dir, *ring); err != nil {
			return err
		}
	}
	servers := map[cluster.ID]bool{}
	for _, id := range serverMembers(old) {
		servers[id] = true
	}
	var others []link.ServerAddress
	for _, p := range found.Places {
		others = append(others, link.ServerAddress{ID: p.Node, Address: p.RPC, Gossip: p.Gossip, Client: !servers[p.Node]})
	}
	return errors.Join(link.WriteServers(dir, others), identity.Reissue(dir, found.Authority.PEM(), certificate))
}

// stageLog creates a log that starts from the state, with this server as the only voter.
func (bm *backupManager) stageLog(dir string, old *state.Snapshot) (err error) {
	log, err := raftstore.OpenLog(filepath.Join(dir, logFileName), raftstore.LockTimeout) // create it first: next to a snapshot it would count as lost
	if err != nil {
		return err
	}
	if err := errors.Join(log.SetUint64([]byte("CurrentTerm"), restoredLogTerm), log.Close()); err != nil {
		return err
	}
	settings := newRaftConfig(bm.identity.ID(), bm.logger)
	snapshots, err := raftstore.OpenSnapshots(dir, settings.Logger)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, snapshots.Close()) }()
	_, transport := raft.NewInmemTransport(raftAddress(settings.LocalID))
	defer transport.Close()
	singleVoter := raft.Configuration{Servers: []raft.Server{{ID: settings.LocalID, Address: raftAddress(settings.LocalID)}}}
	sink, err := snapshots.Create(1, old.Index(), restoredLogTerm, singleVoter, 1, transport)
	if err != nil {
		return err
	}
	return fsmSnapshot{old}.Persist(sink)
}

// serverMembers returns the members with the server role.
func serverMembers(sn *state.Snapshot) (ids []cluster.ID) {
	for _, text := range sn.Metas(metakey.MemberPrefix) {
		var m memberRecord
		if json.Unmarshal(text, &m) == nil && m.Role == pki.RoleServer {
			ids = append(ids, m.ID)
		}
	}
	return ids
}

// FinishRestore moves the files that a restore has staged into the server and identity
// directories. It reports whether there were any. It can safely be repeated after an interruption.
func FinishRestore(dir, identityDir string) (taken bool, err error) {
	staging := filepath.Join(dir, restoredDir)
	if _, err := os.Stat(staging); errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	for from, to := range map[string]string{restoredServerDir: dir, restoredIdentityDir: identityDir} {
		entries, err := os.ReadDir(filepath.Join(staging, from))
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return false, fmt.Errorf("restore backup: %w", err)
		}
		for _, entry := range entries {
			target := filepath.Join(to, entry.Name())
			if err := errors.Join(os.RemoveAll(target), os.Rename(filepath.Join(staging, from, entry.Name()), target)); err != nil {
				return false, fmt.Errorf("restore backup: %w", err)
			}
		}
	}
	if err := os.RemoveAll(filepath.Join(dir, rejoinFile)); err != nil {
		return false, fmt.Errorf("restore backup: %w", err)
	}
	return true, os.RemoveAll(staging)
}
