// This file implements the encryption of secrets with keys derived from the CA key.

package pki

import (
	"crypto/rand"
	"fmt"
)

// SealSecret encrypts a secret for the replicated state, with a key derived from the CA key and the
// purpose. OpenSecret needs the same purpose.
func (a *Authority) SealSecret(purpose string, secret []byte) ([]byte, error) {
	key, err := a.Derive(purpose, secretKeySize)
	if err != nil {
		return nil, err
	}
	aead, err := newAEAD(key)
	if err != nil {
		return nil, fmt.Errorf("encrypt %s: %w", purpose, err)
	}
	nonce := make([]byte, aead.NonceSize())
	rand.Read(nonce)
	return aead.Seal(nonce, nonce, secret, nil), nil
}

// secretKeySize is for AES-256.
const secretKeySize = 32

// OpenSecret decrypts the result of SealSecret.
func (a *Authority) OpenSecret(purpose string, sealed []byte) ([]byte, error) {
	key, err := a.Derive(purpose, secretKeySize)
	if err != nil {
		return nil, err
	}
	aead, err := newAEAD(key)
	if err != nil {
		return nil, fmt.Errorf("decrypt %s: %w", purpose, err)
	}
	if len(sealed) < aead.NonceSize() {
		return nil, fmt.Errorf("decrypt %s: ciphertext is too short (%d bytes)", purpose, len(sealed))
	}
	secret, err := aead.Open(nil, sealed[:aead.NonceSize()], sealed[aead.NonceSize():], nil)
	if err != nil {
		return nil, fmt.Errorf("decrypt %s: it was encrypted with another CA key: %w", purpose, err)
	}
	return secret, nil
}
