// This file inspects and repairs the directory of a server that is not running.

package server

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"

	"github.com/cluster/cluster/internal/files/atomicfile"
	"github.com/cluster/cluster/server/backup"
	"github.com/cluster/cluster/server/internal/raftstore"
	"github.com/cluster/cluster/server/link"
	"github.com/cluster/cluster/server/pki"
)

// OfflineDir is the directory of a server that is not running.
type OfflineDir string

// DirCondition is the result of [OfflineDir.Inspect].
type DirCondition struct {
	Lost         error    // why the Raft data is unusable, or nil
	ReadErr      error    // an I/O error that counted as damage, although it can be transient
	BadSnapshots []string // paths; unless Lost is set, they are not needed
	BadEpoch     string   // the path of the epoch file, if it is damaged or missing
	Rejoining    bool     // the Raft data was reset, and the server has not rejoined yet
}

func (d OfflineDir) path(name string) string { return filepath.Join(string(d), name) }

func (d OfflineDir) has(name string) bool {
	_, err := os.Stat(d.path(name))
	return !errors.Is(err, fs.ErrNotExist)
}

// HasHistory reports whether a server has ever opened its log in the directory.
func (d OfflineDir) HasHistory() bool {
	return d.has(logFileName) || d.has(raftstore.SnapshotDir) || d.has(rejoinFile)
}

// IsRestoring reports whether [FinishRestore] has files to move into place.
func (d OfflineDir) IsRestoring() bool { return d.has(restoredDir) }

// Inspect checks the directory and changes nothing. hasRun and epoch are what the node's other files
// say: whether the server has run, and the newest epoch that it has seen.
func (d OfflineDir) Inspect(hasRun bool, epoch uint64) (DirCondition, error) {
	c := DirCondition{Rejoining: mustRejoin(string(d))}
	var stored epochFile
	switch text, err := os.ReadFile(d.path(epochFileName)); {
	case err != nil && !errors.Is(err, fs.ErrNotExist):
		return c, fmt.Errorf("read epoch: %w", err)
	case err == nil && json.Unmarshal(text, &stored) != nil, err != nil && epoch > 0 && !c.Rejoining:
		c.BadEpoch = d.path(epochFileName)
	case stored.Next != nil && !stored.Next.Reform: // the next start discards this copy anyway
		return c, nil
	}
	damage, err := raftstore.Inspect(d.path(logFileName))
	if err != nil {
		return c, fmt.Errorf("check the Raft data in %s: %w", d, err)
	}
	c.Lost, c.BadSnapshots, c.ReadErr = damage.Lost, damage.Snapshots, damage.ReadErr
	if hasRun && !d.HasHistory() {
		c.Lost = errors.New("it is missing, although this node was in a cluster")
	}
	return c, nil
}

// ResetRaft calls setAside with each path of the Raft data, which may not exist. The server then
// takes no part in Raft, and does not bootstrap, until a leader has removed it.
func (d OfflineDir) ResetRaft(setAside func(path string) error) error {
	err := os.MkdirAll(string(d), 0o700)
	if err == nil {
		err = atomicfile.WriteConcurrent(d.path(rejoinFile), nil, atomicfile.SyncAll)
	}
	// After an interruption, snapshots without a log still count as damage.
	for _, name := range []string{logFileName, raftstore.SnapshotDir} {
		if err == nil {
			err = setAside(d.path(name))
		}
	}
	return err
}

// WriteEpoch replaces the epoch file.
func (d OfflineDir) WriteEpoch(epoch uint64) error {
	return (&epochStore{dir: string(d)}).write(epochFile{Epoch: epoch, Known: epoch})
}

// OpenBackup decrypts a backup of this server's cluster with the passphrase or, without one, with the
// CA key in the directory.
func (d OfflineDir) OpenBackup(archive *backup.Archive, passphrase string) (*backup.Contents, error) {
	sealed, _ := os.ReadFile(d.path(sealedCAKeyFile)) // without them, Unseal fails
	sealKey, _ := os.ReadFile(d.path(sealKeyFile))
	if authority, err := pki.Unseal([]byte(archive.Authority), sealed, sealKey); err == nil && (passphrase == "" || archive.Lock == nil) {
		return archive.OpenOwn(authority)
	}
	const keyLost = "open snapshot: this server's CA key is lost"
	switch {
	case archive.Lock == nil:
		return nil, fmt.Errorf("%s, and the snapshot was saved without a passphrase: use another snapshot, "+
			"or see `cluster node repair -h` for what to do without one", keyLost)
	case passphrase == "":
		return nil, fmt.Errorf("%s: add -passphrase-file FILE, with the snapshot's passphrase", keyLost)
	}
	return archive.Open(passphrase)
}

// StageRestore prepares the directory so that, after [FinishRestore], this server is the only voter
// of a cluster with the backup's state. Its epoch follows both the backup's and the given one.
func (d OfflineDir) StageRestore(identity *link.Identity, archive *backup.Archive, found *backup.Contents, epoch uint64) error {
	bm := &backupManager{dir: string(d), identity: identity, logger: slog.New(slog.DiscardHandler), ca: &caManager{keys: caKeyStore{dir: string(d)}}}
	return bm.stageBackup(archive, found, epoch)
}
