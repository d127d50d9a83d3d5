// This file manages the keys that sign workload identity tokens.

package server

import (
	"context"
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"math/big"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/metakey"
	"github.com/cluster/cluster/server/pki"
	"github.com/cluster/cluster/server/state"
)

// signingKey signs workload identity tokens. Third parties verify them with the public key alone,
// so it uses the algorithm that every OIDC consumer supports.
type signingKey struct {
	ID        string // appears in each token
	Algorithm string // JWT name of the signature algorithm
	Public    []byte // DER
	Sealed    []byte // the private key (PKCS #8), encrypted by pki.Authority.SealSecret
	Created   int64  // Unix nanoseconds
}

const (
	signingAlgorithm = "RS256"
	signingBits      = 2048
	signingPurpose   = "key that signs tokens of tasks"
)

func newSigningKey(authority *pki.Authority, now time.Time) (k signingKey, err error) {
	private, err := rsa.GenerateKey(rand.Reader, signingBits)
	if err != nil {
		return k, fmt.Errorf("generate signing key: %w", err)
	}
	text, err := x509.MarshalPKCS8PrivateKey(private)
	if err != nil {
		return k, fmt.Errorf("generate signing key: %w", err)
	}
	k = signingKey{ID: cluster.IDFrom(randomSeed(), 0).String(), Algorithm: signingAlgorithm, Public: x509.MarshalPKCS1PublicKey(&private.PublicKey), Created: now.UnixNano()}
	k.Sealed, err = authority.SealSecret(signingPurpose, text)
	return k, err
}

// decrypt returns the private key.
func (k *signingKey) decrypt(authority *pki.Authority) (*rsa.PrivateKey, error) {
	text, err := authority.OpenSecret(signingPurpose, k.Sealed)
	if err != nil {
		return nil, err
	}
	key, err := x509.ParsePKCS8PrivateKey(text)
	if err != nil {
		return nil, fmt.Errorf("decrypt signing key %s: %w", k.ID, err)
	}
	private, ok := key.(*rsa.PrivateKey)
	if !ok {
		return nil, fmt.Errorf("decrypt signing key %s: unexpected key type %T", k.ID, key)
	}
	return private, nil
}

// publicJWK returns the public key as a JSON Web Key (RFC 7517).
func (k *signingKey) publicJWK() (api.PublicKey, error) {
	public, err := x509.ParsePKCS1PublicKey(k.Public)
	if err != nil {
		return api.PublicKey{}, fmt.Errorf("publish signing key %s: %w", k.ID, err)
	}
	encoded := base64.RawURLEncoding.EncodeToString
	return api.PublicKey{Use: "sig", Type: "RSA", ID: k.ID, Algorithm: k.Algorithm,
		Modulus: encoded(public.N.Bytes()), Exponent: encoded(big.NewInt(int64(public.E)).Bytes())}, nil
}

// initSigningKey creates the first signing key, or a new one if the current key cannot be
// decrypted. Tokens signed by the old key remain valid. done is false while this server does not
// have the CA key. It runs on the leader.
func (ca *caManager) initSigningKey(ctx context.Context) (done bool, err error) {
	sn := ca.state.snapshot()
	keys, _, err := readMeta[[]signingKey](sn, metakey.SigningKeys)
	if err != nil {
		return false, err
	}
	authority, err := ca.keys.open()
	if err != nil {
		return false, nil // maintainCAKey logs the problem
	}
	if keys != nil && len(*keys) > 0 {
		_, err := (*keys)[0].decrypt(authority)
		if err == nil {
			return true, nil
		}
		ca.logger.Warn("the workload identity signing key is unusable; replacing it", "err", err)
	}
	swap, err := NextSigningKey(sn, authority, time.Now())
	if err != nil {
		return false, err
	}
	_, err = ca.state.apply(ctx, &state.SwapMeta{At: time.Now().UnixNano(), Swaps: []state.MetaSwap{swap}})
	if err != nil && cluster.CodeOf(err) != cluster.CodeConflict {
		return false, fmt.Errorf("write signing key: %w", err)
	}
	return err == nil, nil
}

// NextSigningKey returns the meta change that adds a new key and makes it the signing key.
func NextSigningKey(sn *state.Snapshot, authority *pki.Authority, now time.Time) (state.MetaSwap, error) {
	keys, old, err := readMeta[[]signingKey](sn, metakey.SigningKeys)
	if err != nil {
		return state.MetaSwap{}, err
	}
	key, err := newSigningKey(authority, now)
	if err != nil {
		return state.MetaSwap{}, err
	}
	all := []signingKey{key}
	if keys != nil {
		all = append(all, *keys...)
	}
	text, err := json.Marshal(all)
	if err != nil {
		return state.MetaSwap{}, fmt.Errorf("write signing key: %w", err)
	}
	return state.MetaSwap{Key: metakey.SigningKeys, Old: old, New: text}, nil
}

// PublicKeys returns the keys that verify workload identity tokens, the signing key first. It
// returns nil while the cluster is initializing.
func PublicKeys(sn *state.Snapshot) ([]api.PublicKey, error) {
	keys, _, err := readMeta[[]signingKey](sn, metakey.SigningKeys)
	if err != nil || keys == nil {
		return nil, err
	}
	public := []api.PublicKey{}
	for _, key := range *keys {
		published, err := key.publicJWK()
		if err != nil {
			return nil, err
		}
		public = append(public, published)
	}
	return public, nil
}
