// This file stores a node's identity: its certificate, its key and the CA certificate.

package link

import (
	"crypto/ecdsa"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/files/atomicfile"
	"github.com/cluster/cluster/internal/timeutil/wakeup"
	"github.com/cluster/cluster/server/pki"
)

// The files of a node's identity, all with mode 0600.
const (
	caCertFile   = "ca.crt"   // the CA certificate
	nodeCertFile = "node.crt" // the node certificate; written last, so it marks the identity as complete
	nodeKeyFile  = "node.key"
)

// AdviceRepair ends error messages about damaged files in the data directory.
const AdviceRepair = "stop the agent and run `cluster node repair`, which keeps the volumes"

// AdviceLost is advice for a damaged file that would discard the node's volumes.
//
// Deprecated: Use [AdviceRepair].
const AdviceLost = "restore the file from a copy, or move the data directory away to start over"

// ErrNoIdentity means that a directory has no identity yet, because its node has not joined a
// cluster.
var ErrNoIdentity = errors.New("this node has not joined a cluster yet")

// Identity is a node's certificate and key, with the CA that it trusts. It is safe for concurrent
// use.
type Identity struct {
	dir         string
	id          cluster.ID
	role        pki.Role
	authority   *x509.Certificate
	key         *ecdsa.PrivateKey
	certificate atomic.Pointer[tls.Certificate]
	issued      *sync.Map // node ID to the hash of its last certificate that Verify accepted

	// outdated is set when a server has presented a certificate that was issued after the node's became
	// due. It proves that time has passed, which a host without a hardware clock cannot know.
	outdated       atomic.Bool
	becameOutdated chan struct{} // buffered
}

// WriteIdentity stores an identity, given in PEM, in the directory, which it creates with mode
// 0700.
func WriteIdentity(dir string, authority, key, certificate []byte) error {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return fmt.Errorf("write identity: %w", err)
	}
	for _, file := range []struct {
		name string
		text []byte
	}{{caCertFile, authority}, {nodeKeyFile, key}, {nodeCertFile, certificate}} {
		if err := WriteFile(filepath.Join(dir, file.name), file.text); err != nil {
			return fmt.Errorf("write identity: %w", err)
		}
	}
	return nil
}

// HasIdentity reports whether the directory has an identity, even an unreadable one.
func HasIdentity(dir string) bool {
	_, err := os.Stat(filepath.Join(dir, nodeCertFile))
	return !errors.Is(err, fs.ErrNotExist)
}

// OpenIdentity reads the identity in the directory. It fails with ErrNoIdentity if there is none.
func OpenIdentity(dir string) (*Identity, error) {
	if !HasIdentity(dir) {
		return nil, fmt.Errorf("read identity in %s: %w", dir, ErrNoIdentity)
	}
	i := &Identity{dir: dir, issued: new(sync.Map), becameOutdated: make(chan struct{}, 1)}
	path := filepath.Join(dir, caCertFile)
	text, err := os.ReadFile(path)
	if err != nil {
		return nil, fmt.Errorf("read CA certificate: %w: %s", err, AdviceRepair)
	}
	if i.authority, err = pki.ParseCertificate(text); err != nil {
		return nil, fmt.Errorf("read CA certificate %s: %w: %s", path, err, AdviceRepair)
	}
	return i, i.load()
}

// load reads the node's certificate and key.
func (i *Identity) load() error {
	certificate, err := tls.LoadX509KeyPair(filepath.Join(i.dir, nodeCertFile), filepath.Join(i.dir, nodeKeyFile))
	if err != nil {
		return fmt.Errorf("read node certificate in %s: %w: %s", i.dir, err, AdviceRepair)
	}
	key, ok := certificate.PrivateKey.(*ecdsa.PrivateKey)
	if !ok {
		return fmt.Errorf("read node key in %s: unexpected key type %T: %s", i.dir, certificate.PrivateKey, AdviceRepair)
	}
	id, role, ok := pki.Identity(certificate.Leaf)
	if !ok {
		return fmt.Errorf("read node certificate in %s: it has no node ID: %s", i.dir, AdviceRepair)
	}
	i.id, i.role, i.key = id, role, key
	i.certificate.Store(&certificate)
	return nil
}

// ID returns the node's ID.
func (i *Identity) ID() cluster.ID { return i.id }

// Role returns the role in the node's certificate.
func (i *Identity) Role() pki.Role { return i.role }

// Cluster returns the ID of the node's cluster.
func (i *Identity) Cluster() cluster.ID { return pki.ClusterID(i.authority) }

// Authority returns the CA certificate.
func (i *Identity) Authority() *x509.Certificate { return i.authority }

// Leaf returns the node's current certificate.
func (i *Identity) Leaf() *x509.Certificate { return i.certificate.Load().Leaf }

// Public returns the node's public key.
func (i *Identity) Public() *ecdsa.PublicKey { return &i.key.PublicKey }

// PublicDER returns the node's public key in DER.
func (i *Identity) PublicDER() ([]byte, error) { return x509.MarshalPKIXPublicKey(i.Public()) }

// Dir returns the identity's directory.
func (i *Identity) Dir() string { return i.dir }

// Due reports whether the node's certificate should be renewed.
func (i *Identity) Due(now time.Time) bool { return pki.Due(i.Leaf(), now) }

// Install replaces the node's certificate with a new one (PEM) for the same key, on disk and for
// new connections.
func (i *Identity) Install(certificate []byte) error {
	leaf, err := pki.ParseCertificate(certificate)
	if err != nil {
		return fmt.Errorf("install node certificate: %w", err)
	}
	id, role, ok := pki.Identity(leaf)
	public, isEC := leaf.PublicKey.(*ecdsa.PublicKey)
	if !ok || id != i.id || role != i.role || !isEC || !public.Equal(i.Public()) || leaf.CheckSignatureFrom(i.authority) != nil {
		return fmt.Errorf("install node certificate: it was not issued to this node by this cluster")
	}
	if err := WriteFile(filepath.Join(i.dir, nodeCertFile), certificate); err != nil {
		return fmt.Errorf("install node certificate: %w", err)
	}
	next := *i.certificate.Load()
	next.Certificate, next.Leaf = [][]byte{leaf.Raw}, leaf
	i.certificate.Store(&next)
	i.outdated.Store(false)
	return nil
}

// Reissue writes an identity with this node's key and another cluster's certificates to another
// directory.
func (i *Identity) Reissue(dir string, authority, certificate []byte) error {
	key, err := os.ReadFile(filepath.Join(i.dir, nodeKeyFile))
	if err != nil {
		return fmt.Errorf("write identity: %w", err)
	}
	return WriteIdentity(dir, authority, key, certificate)
}

// TLS returns the configuration for connections with the given protocols. It picks up renewed
// certificates.
func (i *Identity) TLS(protocols ...string) *tls.Config {
	config := pki.TLS(i.authority, i.certificate.Load, time.Now, protocols...)
	verify := config.VerifyConnection
	config.VerifyConnection = func(s tls.ConnectionState) error {
		err := verify(s)
		if err == nil && outdates(s.PeerCertificates[0], i.Leaf()) {
			i.outdated.Store(true)
			wakeup.Send(i.becameOutdated)
		}
		return err
	}
	return config
}

// outdates reports whether a server's certificate was issued after own became due. Servers renew theirs
// at the same age, so that holds by the time that own expires.
func outdates(peer, own *x509.Certificate) bool {
	_, role, _ := pki.Identity(peer)
	return role == pki.RoleServer && !pki.IsExtended(peer) && peer.NotAfter.Sub(own.NotAfter) >= pki.LeafLifetime/2
}

// certWithCA returns the node's certificate followed by the CA's, because a joining node has only
// the CA's fingerprint.
func (i *Identity) certWithCA(*tls.ClientHelloInfo) (*tls.Certificate, error) {
	chain := *i.certificate.Load()
	chain.Certificate = [][]byte{chain.Leaf.Raw, i.authority.Raw}
	return &chain, nil
}

// Sign signs a SHA-256 digest with the node's key.
func (i *Identity) Sign(digest []byte) ([]byte, error) {
	return ecdsa.SignASN1(rand.Reader, i.key, digest)
}

// Verify checks that the node signed the digest. The certificate (DER) must have been issued to
// that node by this cluster, but may be expired.
func (i *Identity) Verify(node cluster.ID, certificate, digest, signature []byte) error {
	leaf, err := x509.ParseCertificate(certificate)
	if err != nil {
		return fmt.Errorf("verify node %s: %w", node, err)
	}
	sum := sha256.Sum256(certificate)
	if known, _ := i.issued.Load(node); known != sum {
		if err := leaf.CheckSignatureFrom(i.authority); err != nil {
			return fmt.Errorf("verify node %s: its certificate was not issued by this cluster: %w", node, err)
		}
	}
	id, _, ok := pki.Identity(leaf)
	public, isEC := leaf.PublicKey.(*ecdsa.PublicKey)
	if !ok || id != node || !isEC || len(digest) != sha256.Size || !ecdsa.VerifyASN1(public, digest, signature) {
		return fmt.Errorf("verify node %s: invalid signature", node)
	}
	i.issued.Store(node, sum)
	return nil
}

// WriteFile atomically replaces a file, so that it has either the old or the new content after a
// crash. Its mode is 0600.
func WriteFile(path string, text []byte) error {
	return atomicfile.WriteConcurrent(path, text, atomicfile.SyncFile)
}
