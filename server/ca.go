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

// The files of a server's part of the authority, 0600 in the server's directory.
const (
	sealedCAKeyFile = "ca.sealed" // of the cluster's first server: the authority's key, sealed with sealKeyFile
	sealKeyFile     = "seal.key"  // this server's 32 bytes
)

// sealKeySize is the length of a seal's key in bytes.
const sealKeySize = 32

// Found begins a cluster: it makes an authority, whose key it leaves sealed in the server's directory, and the first
// server's identity. If that was begun before and not ended, it begins anew.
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

// isBootstrapDir reports whether the cluster of this server began in the directory: only there the log may begin.
func isBootstrapDir(dir string) bool {
	_, err := os.Stat(filepath.Join(dir, sealedCAKeyFile))
	return err == nil
}

// caKeyStore holds the authority's key as this server has it: sealed with a key that lies on its disk alone. The sealed key
// is in the state once the cluster has one.
type caKeyStore struct {
	dir           string
	identity      *link.Identity
	sealedInState func() []byte // from the state, nil if it is not there yet
}

// adviceRestoreKey ends messages about a seal that is lost: no other server has it, and a backup has what it sealed.
const adviceRestoreKey = "restore the file from a copy, or the key from a backup: `cluster operator snapshot restore -only-key -passphrase-file FILE BACKUP`"

// readSealKey is this server's own 32 bytes.
func (k *caKeyStore) readSealKey() ([]byte, error) {
	sealKey, err := os.ReadFile(filepath.Join(k.dir, sealKeyFile))
	if err != nil {
		return nil, fmt.Errorf("read seal key: %w: %s", err, adviceRestoreKey)
	}
	return sealKey, nil
}

// ensureSealKey is seal, drawn if this server has none, or what is left of one: what was sealed with one that is lost is to be sealed anew.
func (k *caKeyStore) ensureSealKey() ([]byte, error) {
	sealKey, err := k.readSealKey()
	if errors.Is(err, fs.ErrNotExist) || err == nil && len(sealKey) != sealKeySize {
		return k.newSealKey()
	}
	return sealKey, err
}

// newSealKey draws another seal. What was sealed with the one before cannot be opened any more.
func (k *caKeyStore) newSealKey() ([]byte, error) {
	sealKey := make([]byte, sealKeySize)
	rand.Read(sealKey)
	if err := link.WriteFile(filepath.Join(k.dir, sealKeyFile), sealKey); err != nil {
		return nil, fmt.Errorf("write seal key: %w", err)
	}
	return sealKey, nil
}

// saveSealedKey has the cluster's first server find the sealed key at its next start, too, before it has read its log. nil changes nothing.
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

// sealedKey is the sealed key, nil if this server has none yet.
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

// errNoCAKey says that this server cannot issue certificates yet.
var errNoCAKey = errors.New("this server has not received the CA key yet")

// open is the authority.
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

// Lost says for people what this server has lost that it cannot do without, "" if nothing.
func (s *Server) Lost() string {
	if _, err := s.caKeys.open(); err != nil && !errors.Is(err, errNoCAKey) {
		return "This server has lost the cluster's CA key: while it is the leader, variables cannot be read or written, and no node can join. " + err.Error()
	}
	return ""
}

// certRenewalInterval is how often runCertRenewal looks: often enough for a clock that was corrected by years.
const certRenewalInterval = time.Minute

// runCertRenewal renews this server's certificate in time, until ctx ends, as long as no other server leads: the leader is
// asked by all nodes, and its clock is the one that the cluster works by. One that issued certificates to itself by a clock that
// is years off would shut itself out. What fails is tried again.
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

// hasRemoteLeader reports whether another server leads.
func (s *Server) hasRemoteLeader() bool {
	id := s.Leadership().ID
	return !id.IsZero() && id != s.config.Identity.ID()
}

// renewCertificate replaces the node's certificate when half of its life is over, or if it is of a time to come.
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
