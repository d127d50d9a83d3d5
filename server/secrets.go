// This file encrypts secrets at rest with the CA key.

package server

import (
	"errors"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/pki"
)

// SealSecret encrypts a secret for storage in the state, so that only servers can decrypt it.
// purpose names the kind of secret. It fails with CodeUnavailable while this server does not have
// the CA key.
func (s *Server) SealSecret(purpose string, secret []byte) ([]byte, error) {
	return s.ca.sealSecret(purpose, secret)
}

// sealSecret implements [Server.SealSecret].
func (ca *caManager) sealSecret(purpose string, secret []byte) ([]byte, error) {
	authority, err := ca.openForSecrets()
	if err != nil {
		return nil, err
	}
	return authority.SealSecret(purpose, secret)
}

// OpenSecret decrypts a secret that SealSecret encrypted on any server.
func (s *Server) OpenSecret(purpose string, sealed []byte) ([]byte, error) {
	return s.ca.openSecret(purpose, sealed)
}

// openSecret implements [Server.OpenSecret].
func (ca *caManager) openSecret(purpose string, sealed []byte) ([]byte, error) {
	authority, err := ca.openForSecrets()
	if err != nil {
		return nil, err
	}
	return authority.OpenSecret(purpose, sealed)
}

func (ca *caManager) openForSecrets() (*pki.Authority, error) {
	authority, err := ca.keys.open()
	if errors.Is(err, errNoCAKey) {
		return nil, cluster.Errorf(cluster.CodeUnavailable, "this server cannot decrypt secrets yet: %w", err)
	}
	return authority, err
}
