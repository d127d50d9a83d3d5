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
	"os"
	"path/filepath"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/link"
	"github.com/cluster/cluster/server/pki"
	"github.com/cluster/cluster/server/planner"
)

// The CA files in the server's directory, with mode 0600.
const (
	sealedCAKeyFile = "ca.sealed" // on the bootstrap server only: the CA key, encrypted with the seal key
	sealKeyFile     = "seal.key"  // this server's 32-byte seal key
)

// sealKeySize is the length of a seal key in bytes.
const sealKeySize = 32

// Found bootstraps a cluster. It creates a CA, stores the encrypted CA key in the server's
// directory, and creates the first server's identity. If an earlier call was interrupted, it starts
// over.
func Found(dir, identityDir string, id cluster.ID, now time.Time) error {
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
	if err := link.WriteFile(filepath.Join(dir, sealKeyFile), sealKey); err != nil {
		return fmt.Errorf("write seal key: %w", err)
	}
	if err := link.WriteFile(filepath.Join(dir, sealedCAKeyFile), sealed); err != nil {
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
	sealedInState func() []byte // returns the encrypted key from the state, or nil
}

// adviceRestoreKey ends messages about a lost seal key. No other server has that key, but a backup
// has the CA key.
const adviceRestoreKey = "restore the file from a copy, or the key from a backup: `cluster operator snapshot restore -only-key -passphrase-file FILE BACKUP`"

// readSealKey reads this server's seal key.
func (k *caKeyStore) readSealKey() ([]byte, error) {
	sealKey, err := os.ReadFile(filepath.Join(k.dir, sealKeyFile))
	if err != nil {
		return nil, fmt.Errorf("read seal key: %w: %s", err, adviceRestoreKey)
	}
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
	if err := link.WriteFile(filepath.Join(k.dir, sealKeyFile), sealKey); err != nil {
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
	if err := link.WriteFile(path, sealed); err != nil {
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
		return nil, fmt.Errorf("read encrypted CA key: %w: %s", err, link.AdviceLost)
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

// Lost returns a message for operators if this server has lost the CA key, and "" otherwise.
func (s *Server) Lost() string {
	if _, err := s.caKeys.open(); err != nil && !errors.Is(err, errNoCAKey) {
		return "This server has lost the cluster's CA key: while it is the leader, variables cannot be read or written, and no node can join. " + err.Error()
	}
	return ""
}

// certRenewalInterval is how often runCertRenewal checks the certificate. It is short, to handle a
// clock that was corrected by years.
const certRenewalInterval = time.Minute

// runCertRenewal renews this server's certificate when it is due, until ctx is done, and retries
// failures. It does nothing while another server is the leader: all nodes then renew with the
// leader, whose clock the cluster relies on. A server that issued its own certificate with a clock
// that is years off would lock itself out.
func (s *Server) runCertRenewal(ctx context.Context, hasRemoteLeader func() bool) error {
	failing := false
	for planner.Pause(ctx, certRenewalInterval); ctx.Err() == nil; planner.Pause(ctx, certRenewalInterval) {
		if hasRemoteLeader() {
			continue
		}
		err := s.renewCertificate(time.Now())
		if err != nil && !failing {
			s.logger.Error("cannot renew the node certificate, retrying", "until", s.config.Identity.Leaf().NotAfter, "err", err)
		}
		failing = err != nil
	}
	return nil
}

// hasRemoteLeader reports whether another server is the leader.
func (s *Server) hasRemoteLeader() bool {
	id := s.Leadership().ID
	return !id.IsZero() && id != s.config.Identity.ID()
}

// renewCertificate replaces the node's certificate if half of its lifetime has passed or it is not
// yet valid.
func (s *Server) renewCertificate(now time.Time) error {
	identity := s.config.Identity
	if !identity.Due(now) {
		return nil
	}
	authority, err := s.caKeys.open()
	if err != nil {
		return fmt.Errorf("renew node certificate: %w", err)
	}
	certificate, err := authority.Issue(identity.ID(), pki.RoleServer, identity.Public(), now)
	if err != nil {
		return err
	}
	return identity.Install(certificate)
}
