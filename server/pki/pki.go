// Package pki implements the cluster's certificate authority (CA). It creates the CA, issues node
// certificates, and encrypts the CA key and other secrets for the replicated state.
//
// The current time is always an argument. Apart from generating random numbers, the functions are
// pure.
package pki

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/hkdf"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"fmt"
	"math/big"
	"net/url"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
)

const (
	// LeafLifetime is how long a node certificate is valid. It is renewed halfway through.
	LeafLifetime = 30 * 24 * time.Hour
	// clockTolerance backdates certificates, for nodes whose clocks are behind.
	clockTolerance = time.Hour
)

// Role is the role in a node's certificate.
type Role string

// The roles.
const (
	RoleServer Role = "server" // may use Raft if its ID is a member
	RoleClient Role = "client" // may use its own node's routes
)

// Authority is a certificate authority: the certificate that all nodes trust, and its key.
type Authority struct {
	Certificate *x509.Certificate
	key         *ecdsa.PrivateKey
}

// noExpiry is the value for a certificate that never expires (RFC 5280, 4.1.2.5). The CA is the
// cluster's identity and must not depend on the clock of the host that created it, which may be at
// 1970.
var noExpiry = time.Date(9999, 12, 31, 23, 59, 59, 0, time.UTC)

// NewAuthority creates a CA for the cluster with the given ID.
func NewAuthority(clusterID cluster.ID) (*Authority, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, fmt.Errorf("generate CA key: %w", err)
	}
	template := &x509.Certificate{
		SerialNumber:          big.NewInt(1),
		Subject:               pkix.Name{CommonName: "cluster " + clusterID.String()},
		NotBefore:             time.Unix(0, 0),
		NotAfter:              noExpiry,
		IsCA:                  true,
		BasicConstraintsValid: true,
		MaxPathLenZero:        true,
		KeyUsage:              x509.KeyUsageCertSign | x509.KeyUsageCRLSign,
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, &key.PublicKey, key)
	if err != nil {
		return nil, fmt.Errorf("create CA certificate: %w", err)
	}
	certificate, err := x509.ParseCertificate(der)
	if err != nil {
		return nil, fmt.Errorf("create CA certificate: %w", err)
	}
	return &Authority{certificate, key}, nil
}

// ClusterID returns the cluster ID in a CA certificate, or zero for other certificates.
func ClusterID(authority *x509.Certificate) cluster.ID {
	name, _ := strings.CutPrefix(authority.Subject.CommonName, "cluster ")
	id, err := cluster.ParseID(name)
	if err != nil {
		return cluster.ID{}
	}
	return id
}

// Fingerprint returns the SHA-256 of a certificate's public key. A CA's fingerprint uniquely
// identifies its cluster.
func Fingerprint(certificate *x509.Certificate) [sha256.Size]byte {
	return sha256.Sum256(certificate.RawSubjectPublicKeyInfo)
}

// ParsePublic parses a node's public key (DER), which must be of the type that NewKey creates.
func ParsePublic(der []byte) (*ecdsa.PublicKey, error) {
	key, err := x509.ParsePKIXPublicKey(der)
	if err != nil {
		return nil, fmt.Errorf("read public key: %w", err)
	}
	public, ok := key.(*ecdsa.PublicKey)
	if !ok || public.Curve != elliptic.P256() {
		return nil, fmt.Errorf("read public key: unexpected key type %T", key)
	}
	return public, nil
}

// SelfSigned returns a self-signed certificate for the key (PEM). A handshake with it proves only
// possession of the key.
func SelfSigned(keyPEM []byte) (tls.Certificate, error) {
	block, _ := pem.Decode(keyPEM)
	if block == nil {
		return tls.Certificate{}, fmt.Errorf("read node key: no PEM block")
	}
	private, err := x509.ParsePKCS8PrivateKey(block.Bytes)
	if err != nil {
		return tls.Certificate{}, fmt.Errorf("read node key: %w", err)
	}
	key, ok := private.(*ecdsa.PrivateKey)
	if !ok {
		return tls.Certificate{}, fmt.Errorf("read node key: unexpected key type %T", private)
	}
	template := &x509.Certificate{SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: "stranger"}, NotBefore: time.Unix(0, 0), NotAfter: noExpiry}
	der, err := x509.CreateCertificate(rand.Reader, template, template, &key.PublicKey, key)
	if err != nil {
		return tls.Certificate{}, fmt.Errorf("self-sign node certificate: %w", err)
	}
	leaf, err := x509.ParseCertificate(der)
	if err != nil {
		return tls.Certificate{}, fmt.Errorf("self-sign node certificate: %w", err)
	}
	return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key, Leaf: leaf}, nil
}

// PEM returns the CA certificate, which is public.
func (a *Authority) PEM() []byte { return PEM(a.Certificate) }

// PEM encodes a certificate.
func PEM(certificate *x509.Certificate) []byte {
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: certificate.Raw})
}

// Issue returns a certificate for a node's public key. Peers check only its URI,
// cluster://<role>/<node ID>, not names or addresses.
func (a *Authority) Issue(node cluster.ID, role Role, public *ecdsa.PublicKey, now time.Time) ([]byte, error) {
	return a.IssueSince(node, role, public, time.Time{}, now)
}

// IssueSince is like Issue, but the certificate is valid from since, if that is earlier and not zero.
func (a *Authority) IssueSince(node cluster.ID, role Role, public *ecdsa.PublicKey, since, now time.Time) ([]byte, error) {
	der, err := a.sign(&x509.Certificate{
		NotBefore:   since,
		Subject:     pkix.Name{CommonName: node.String()},
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
		URIs:        []*url.URL{{Scheme: "cluster", Host: string(role), Path: "/" + node.String()}},
	}, public, now)
	if err != nil {
		return nil, fmt.Errorf("issue certificate for node %s: %w", node, err)
	}
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}), nil
}

// sign signs a certificate that is valid from now, or from an earlier NotBefore of the template.
func (a *Authority) sign(template *x509.Certificate, public *ecdsa.PublicKey, now time.Time) ([]byte, error) {
	serial, err := rand.Int(rand.Reader, new(big.Int).Lsh(big.NewInt(1), 120))
	if err != nil {
		return nil, fmt.Errorf("generate serial number: %w", err)
	}
	template.SerialNumber = serial
	if from := now.Add(-clockTolerance); template.NotBefore.IsZero() || from.Before(template.NotBefore) {
		template.NotBefore = from
	}
	template.NotAfter = now.Add(LeafLifetime)
	template.KeyUsage = x509.KeyUsageDigitalSignature
	return x509.CreateCertificate(rand.Reader, template, a.Certificate, public, a.key)
}

// Due reports whether a certificate should be renewed: half of its lifetime has passed, it is not
// valid yet, or it is a stopgap.
func Due(leaf *x509.Certificate, now time.Time) bool {
	return !now.Before(leaf.NotAfter.Add(-LeafLifetime/2)) || now.Before(leaf.NotBefore) || IsExtended(leaf)
}

// IsExtended reports whether IssueSince has made the certificate. It stands in for an expired one, by a
// clock that may be wrong.
func IsExtended(leaf *x509.Certificate) bool {
	return leaf.NotAfter.Sub(leaf.NotBefore) > LeafLifetime+clockTolerance+time.Minute
}

// Identity returns the node ID and role in a verified certificate. ok is false if it is not a node
// certificate.
func Identity(leaf *x509.Certificate) (node cluster.ID, role Role, ok bool) {
	if len(leaf.URIs) != 1 || leaf.URIs[0].Scheme != "cluster" || len(leaf.URIs[0].Path) < 2 {
		return cluster.ID{}, "", false
	}
	node, err := cluster.ParseID(leaf.URIs[0].Path[1:])
	if err != nil || node.IsZero() {
		return cluster.ID{}, "", false
	}
	role = Role(leaf.URIs[0].Host)
	return node, role, role == RoleServer || role == RoleClient
}

// NewKey generates a node's private key in PEM.
func NewKey() ([]byte, *ecdsa.PublicKey, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, nil, fmt.Errorf("generate node key: %w", err)
	}
	der, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return nil, nil, fmt.Errorf("generate node key: %w", err)
	}
	return pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der}), &key.PublicKey, nil
}

// Derive derives a secret of the given length from the CA key and the purpose, with HKDF.
func (a *Authority) Derive(purpose string, length int) ([]byte, error) {
	secret, err := a.key.Bytes()
	if err != nil {
		return nil, fmt.Errorf("derive key from CA key: %w", err)
	}
	return hkdf.Key(sha256.New, secret, nil, purpose, length)
}

// Seal encrypts the CA key with a server's own 32-byte key (AES-256-GCM), for the replicated state.
func (a *Authority) Seal(key []byte) ([]byte, error) {
	plain, err := x509.MarshalPKCS8PrivateKey(a.key)
	if err != nil {
		return nil, fmt.Errorf("encrypt CA key: %w", err)
	}
	aead, err := newAEAD(key)
	if err != nil {
		return nil, fmt.Errorf("encrypt CA key: %w", err)
	}
	nonce := make([]byte, aead.NonceSize())
	rand.Read(nonce)
	return aead.Seal(nonce, nonce, plain, a.Certificate.Raw), nil
}

// Unseal restores a CA from its certificate (PEM) and the result of Seal.
func Unseal(certificatePEM, sealed, key []byte) (*Authority, error) {
	certificate, err := ParseCertificate(certificatePEM)
	if err != nil {
		return nil, fmt.Errorf("decrypt CA key: %w", err)
	}
	aead, err := newAEAD(key)
	if err != nil {
		return nil, fmt.Errorf("decrypt CA key: %w", err)
	}
	if len(sealed) < aead.NonceSize() {
		return nil, fmt.Errorf("decrypt CA key: ciphertext is too short (%d bytes)", len(sealed))
	}
	plain, err := aead.Open(nil, sealed[:aead.NonceSize()], sealed[aead.NonceSize():], certificate.Raw)
	if err != nil {
		return nil, fmt.Errorf("decrypt CA key: it was encrypted with another key: %w", err)
	}
	private, err := x509.ParsePKCS8PrivateKey(plain)
	if err != nil {
		return nil, fmt.Errorf("decrypt CA key: %w", err)
	}
	ec, ok := private.(*ecdsa.PrivateKey)
	if !ok {
		return nil, fmt.Errorf("decrypt CA key: unexpected key type %T", private)
	}
	return &Authority{certificate, ec}, nil
}

func newAEAD(key []byte) (cipher.AEAD, error) {
	block, err := aes.NewCipher(key)
	if err != nil {
		return nil, err
	}
	return cipher.NewGCM(block)
}

// ParseCertificate reads one certificate in PEM.
func ParseCertificate(text []byte) (*x509.Certificate, error) {
	block, _ := pem.Decode(text)
	if block == nil || block.Type != "CERTIFICATE" {
		return nil, fmt.Errorf("read certificate: no PEM block of type CERTIFICATE")
	}
	return x509.ParseCertificate(block.Bytes)
}

// TLS returns the mutual TLS 1.3 configuration of a node's RPC port, for both server and client.
// own returns the node's certificate at each handshake, and protocols are the ALPN names. A
// successful handshake guarantees a peer certificate from the CA that Identity can parse. Host
// names are not checked, and the caller must authorize the peer's identity.
func TLS(authority *x509.Certificate, own func() *tls.Certificate, now func() time.Time, protocols ...string) *tls.Config {
	pool := x509.NewCertPool()
	pool.AddCert(authority)
	return &tls.Config{
		MinVersion:           tls.VersionTLS13,
		GetCertificate:       func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return own(), nil },
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return own(), nil },
		ClientAuth:           tls.RequireAnyClientCert,
		InsecureSkipVerify:   true, // names are not checked; VerifyConnection checks the chain and the identity
		NextProtos:           protocols,
		Time:                 now,
		VerifyConnection: func(s tls.ConnectionState) error {
			if len(s.PeerCertificates) == 0 {
				return fmt.Errorf("verify peer: no certificate presented")
			}
			at := verificationTime(now(), own(), s.PeerCertificates[0])
			options := x509.VerifyOptions{Roots: pool, CurrentTime: at, KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageAny}}
			if _, err := s.PeerCertificates[0].Verify(options); err != nil {
				return fmt.Errorf("verify peer: %w", err)
			}
			if _, _, ok := Identity(s.PeerCertificates[0]); !ok {
				return fmt.Errorf("verify peer: its certificate has no node ID")
			}
			if s.NegotiatedProtocol == "" {
				return fmt.Errorf("verify peer: no common protocol among %v", protocols)
			}
			return nil
		},
	}
}

// verificationTime returns the time at which a peer's certificate is verified. Normally that is
// now. The cluster keeps this node's certificate fresh, so if that is invalid too or extended, the local
// or the issuer's clock may be wrong; a peer is then accepted if its validity overlaps this node's. A
// certificate that is not valid yet is verified at its start, because that only indicates a wrong
// clock and an attacker gains nothing by using it early.
func verificationTime(now time.Time, own *tls.Certificate, peer *x509.Certificate) time.Time {
	at := now
	if own != nil && own.Leaf != nil && !isValidAt(peer, now) && (!isValidAt(own.Leaf, now) || IsExtended(own.Leaf)) && !peer.NotBefore.After(own.Leaf.NotAfter) {
		at = own.Leaf.NotBefore
	}
	if at.Before(peer.NotBefore) {
		at = peer.NotBefore
	}
	return at
}

func isValidAt(c *x509.Certificate, now time.Time) bool {
	return !now.Before(c.NotBefore) && !now.After(c.NotAfter)
}
