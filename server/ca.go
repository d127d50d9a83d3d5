// This file implements the certificate authority (CA): its bootstrap, the storage of its key, and
// the renewal of this server's certificate.

package server

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/files/atomicfile"
	"github.com/cluster/cluster/internal/timeutil/hostclock"
	"github.com/cluster/cluster/server/link"
	"github.com/cluster/cluster/server/pki"
)

// The CA files in the server's directory, with mode 0600.
const (
	sealedCAKeyFile = "ca.sealed" // on the bootstrap server only: the CA key, encrypted with the seal key
	sealKeyFile     = "seal.key"  // this server's 32-byte seal key
)

// sealKeySize is the length of a seal key in bytes.
const sealKeySize = 32

// caManager is this server's part of the CA. It holds the CA key and manages everything that
// depends on it: join tokens and members, certificates, encrypted secrets and workload identity
// keys. It also rotates the gossip keys. It is safe for concurrent use.
type caManager struct {
	logger     *slog.Logger
	identity   *link.Identity
	clock      *hostclock.Clock // dates certificates and join tokens
	state      *stateClient
	nodes      *nodeDirectory
	raftNode   *raftNode
	epochs     *epochStore
	leadership func() Leadership // see [Server.Leadership]
	// isClockConfirmed reports whether the time of clock may decide a deletion.
	isClockConfirmed func() bool
	// handOverToKeyHolder transfers leadership to a server that has the CA key.
	handOverToKeyHolder func(context.Context) error

	keys caKeyStore
	// hasKey is the result of the last check by maintainCAKey. Unlike keys, it never waits for the disk.
	hasKey      atomic.Bool
	keyringAcks keyringAcks
}

// Bootstrap bootstraps a cluster. It creates a CA, stores the encrypted CA key in the server's
// directory, and creates the first server's identity. If an earlier call was interrupted, it starts
// over.
func Bootstrap(dir, identityDir string, id cluster.ID, now time.Time) error {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return fmt.Errorf("create server directory: %w", err)
	}
	authority, err := pki.NewAuthority(cluster.IDFrom(randomSeed(), 0))
	if err != nil {
		return err
	}
	sealKey := make([]byte, sealKeySize)
	rand.Read(sealKey)
	sealed, err := authority.Seal(sealKey)
	if err != nil {
		return err
	}
	key, public, err := pki.NewKey()
	if err != nil {
		return err
	}
	certificate, err := authority.Issue(id, pki.RoleServer, public, now)
	if err != nil {
		return err
	}
	if err := atomicfile.WriteConcurrent(filepath.Join(dir, sealKeyFile), sealKey, atomicfile.SyncFile); err != nil {
		return fmt.Errorf("write seal key: %w", err)
	}
	if err := atomicfile.WriteConcurrent(filepath.Join(dir, sealedCAKeyFile), sealed, atomicfile.SyncFile); err != nil {
		return fmt.Errorf("write encrypted CA key: %w", err)
	}
	if err := os.MkdirAll(identityDir, 0o700); err != nil {
		return fmt.Errorf("create identity directory: %w", err)
	}
	if err := link.WriteKeyring(identityDir, newKeyring()); err != nil {
		return err
	}
	return link.WriteIdentity(identityDir, authority.PEM(), key, certificate)
}

// isBootstrapDir reports whether the cluster was bootstrapped in the directory. Only there may a
// new log be created.
func isBootstrapDir(dir string) bool {
	_, err := os.Stat(filepath.Join(dir, sealedCAKeyFile))
	return err == nil
}

// caKeyStore holds this server's copy of the CA key, encrypted with a seal key that exists only on
// its disk. The encrypted key is in the state once the cluster has one.
type caKeyStore struct {
	dir           string
	identity      *link.Identity
	sealedInState func() []byte          // returns the encrypted key from the state, or nil
	lastSealKey   atomic.Pointer[[]byte] // as last read
}

// adviceRestoreKey ends messages about a lost seal key. No other server has that key, but a backup
// has the CA key.
const adviceRestoreKey = "restore the file from a copy, or the key from a backup: " + restoreKeyCommand

const restoreKeyCommand = "`cluster operator snapshot restore -only-key -passphrase-file FILE BACKUP`"

// readSealKey reads this server's seal key. If the disk has failed, it returns the last one, which the
// notification about that disk needs.
func (k *caKeyStore) readSealKey() ([]byte, error) {
	sealKey, err := os.ReadFile(filepath.Join(k.dir, sealKeyFile))
	if last := k.lastSealKey.Load(); last != nil && errors.Is(err, syscall.EIO) {
		return *last, nil
	}
	if err != nil {
		return nil, fmt.Errorf("read seal key: %w: %s", err, adviceRestoreKey)
	}
	k.lastSealKey.Store(&sealKey)
	return sealKey, nil
}

// ensureSealKey returns the seal key, and generates one if it is missing or has the wrong length.
// Data encrypted with a lost key must be encrypted again.
func (k *caKeyStore) ensureSealKey() ([]byte, error) {
	sealKey, err := k.readSealKey()
	if errors.Is(err, fs.ErrNotExist) || err == nil && len(sealKey) != sealKeySize {
		return k.newSealKey()
	}
	return sealKey, err
}

// newSealKey generates a new seal key. Data encrypted with the previous one can no longer be
// decrypted.
func (k *caKeyStore) newSealKey() ([]byte, error) {
	sealKey := make([]byte, sealKeySize)
	rand.Read(sealKey)
	if err := atomicfile.WriteConcurrent(filepath.Join(k.dir, sealKeyFile), sealKey, atomicfile.SyncFile); err != nil {
		return nil, fmt.Errorf("write seal key: %w", err)
	}
	return sealKey, nil
}

// saveSealedKey writes the encrypted CA key to disk on the bootstrap server, so that it is
// available at the next start before the log is read. A nil key changes nothing.
func (k *caKeyStore) saveSealedKey(sealed []byte) error {
	if sealed == nil || !isBootstrapDir(k.dir) {
		return nil
	}
	path := filepath.Join(k.dir, sealedCAKeyFile)
	if old, err := os.ReadFile(path); err == nil && bytes.Equal(old, sealed) {
		return nil
	}
	if err := atomicfile.WriteConcurrent(path, sealed, atomicfile.SyncFile); err != nil {
		return fmt.Errorf("write encrypted CA key: %w", err)
	}
	return nil
}

// sealedKey returns the encrypted CA key, or nil if this server has none yet.
func (k *caKeyStore) sealedKey() ([]byte, error) {
	if sealed := k.sealedInState(); sealed != nil {
		return sealed, nil
	}
	sealed, err := os.ReadFile(filepath.Join(k.dir, sealedCAKeyFile))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("read encrypted CA key: %w: %s", err, link.AdviceRepair)
	}
	return sealed, nil
}

// errNoCAKey means that this server cannot issue certificates yet.
var errNoCAKey = errors.New("this server has not received the CA key yet")

// open decrypts the CA key and returns the CA.
func (k *caKeyStore) open() (*pki.Authority, error) {
	sealed, err := k.sealedKey()
	if err != nil {
		return nil, err
	}
	if sealed == nil {
		return nil, errNoCAKey
	}
	sealKey, err := k.readSealKey()
	if err != nil {
		return nil, err
	}
	authority, err := pki.Unseal(pki.PEM(k.identity.Authority()), sealed, sealKey)
	if err != nil {
		return nil, fmt.Errorf("decrypt CA key with %s in %s: %w: %s", sealKeyFile, k.dir, err, adviceRestoreKey)
	}
	return authority, nil
}

// certRenewalInterval is how often runCertRenewal checks the certificate. It is short, to handle a
// clock that was corrected by years.
const certRenewalInterval = time.Minute

// runCertRenewal renews this server's certificate when it is due, until ctx is done, and retries
// failures. While another server is the leader, all nodes renew with that one, whose clock the cluster
// relies on. A follower therefore only replaces a certificate that has expired: after a step of all
// clocks, a leader could otherwise reach no follower, and so never become ready to renew theirs.
// Only a leader replaces that stopgap, because its successor is valid only by the issuer's clock.
func (ca *caManager) runCertRenewal(ctx context.Context) error {
	failing := false
	for clockChanged := ca.clock.Changed(); ; {
		wasSet := false
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(certRenewalInterval):
		case <-clockChanged:
			clockChanged, wasSet = ca.clock.Changed(), true
		}
		now, leaf, leader := ca.clock.Now(), ca.identity.Leaf(), ca.leadership().ID
		isIssuer := leader == ca.identity.ID() || leader.IsZero() && !pki.IsExtended(leaf)
		if (wasSet || !isIssuer) && !now.After(leaf.NotAfter) {
			continue
		}
		err := ca.renewCertificate(now)
		if errors.Is(err, errNoCAKey) { // the log has not been replayed yet; the leader renews the certificate
			continue
		}
		if err != nil && !failing {
			ca.logger.Error("cannot renew the node certificate, retrying", "until", ca.identity.Leaf().NotAfter, "err", err)
		}
		failing = err != nil
	}
}

// renewCertificate replaces the node's certificate if half of its lifetime has passed or it is not
// yet valid. The successor of an expired one has the same start, so that a clock that is years ahead does
// not lock this server out.
func (ca *caManager) renewCertificate(now time.Time) error {
	identity := ca.identity
	if !identity.Due(now) {
		return nil
	}
	authority, err := ca.keys.open()
	if err != nil {
		return fmt.Errorf("renew node certificate: %w", err)
	}
	var since time.Time
	if leaf := identity.Leaf(); now.After(leaf.NotAfter) {
		since = leaf.NotBefore
	}
	certificate, err := authority.IssueSince(identity.ID(), pki.RoleServer, identity.Public(), since, now)
	if err != nil {
		return err
	}
	return identity.Install(certificate)
}
