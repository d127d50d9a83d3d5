package server

import (
	"errors"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/pki"
)

// SealSecret is the secret as the state may have it: servers alone can open it. purpose says what it is. CodeUnavailable while this server does
// not have the authority's key.
func (s *Server) SealSecret(purpose string, secret []byte) ([]byte, error) {
	authority, err := s.openForSecrets()
	if err != nil {
		return nil, err
	}
	return authority.SealSecret(purpose, secret)
}

// OpenSecret is what SealSecret sealed, on any server.
func (s *Server) OpenSecret(purpose string, sealed []byte) ([]byte, error) {
	authority, err := s.openForSecrets()
	if err != nil {
		return nil, err
	}
	return authority.OpenSecret(purpose, sealed)
}

func (s *Server) openForSecrets() (*pki.Authority, error) {
	authority, err := s.caKeys.open()
	if errors.Is(err, errNoCAKey) {
		return nil, cluster.Errorf(cluster.CodeUnavailable, "this server cannot decrypt secrets yet: %w", err)
	}
	return authority, err
}
