// This file implements writing, verifying and decrypting the snapshot format.

package backup

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"crypto/aes"
	"crypto/cipher"
	"crypto/rand"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"golang.org/x/crypto/scrypt"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/pki"
)

// formatVersion is the file format that this binary writes, and the newest that it reads.
const formatVersion = 1

// The members of the archive, in their order.
const (
	memberAbout = "about.json"
	memberState = "state.sealed"
	memberSums  = "SHA256SUMS"
)

// Purpose is the purpose with which the CA encrypts a backup's key; see pki.Authority.SealSecret.
const Purpose = "key of a backup"

const (
	keySize  = 32 // AES-256
	saltSize = 16
	// One passphrase guess costs 64 MB and about a quarter of a second.
	scryptWork      = 1 << 16
	scryptBlockSize = 8
	// maxScryptWork limits the cost that a file can impose on its reader.
	maxScryptWork = 1 << 17
	// maxAbout limits the plaintext members, in bytes.
	maxAbout = 1 << 20
	// maxPadding limits the bytes after the last member.
	maxPadding = 16 << 20
	// maxVerified is the largest encrypted state that Verify decrypts. AES-GCM needs all of it in
	// memory.
	maxVerified = 64 << 20
)

// About is a backup's plaintext metadata. It holds no secrets.
type About struct {
	Format    int
	At        time.Time
	Cluster   cluster.ID
	Version   string // of the binary that wrote it
	Epoch     uint64 // of the state: see cluster.NextEpoch
	Index     uint64 // of the state
	Jobs      int
	Allocs    int // including terminal ones
	Nodes     int
	Variables int
	Authority string // the CA certificate, PEM
	Sealed    []byte // the CA key, encrypted with the file's key
	Own       []byte // the file's key, encrypted with the CA key
	Lock      *Lock  `json:",omitempty"` // nil if only its own cluster can decrypt it
}

// Lock is the file's key, encrypted with a passphrase.
type Lock struct {
	Salt   []byte
	Work   int    // scrypt's N; its r is 8 and its p is 1
	Sealed []byte // the key (AES-256-GCM)
}

// Archive is a backup whose checksums have been verified.
type Archive struct {
	About
	about     []byte // the raw about.json
	file      *io.SectionReader
	stateSize int64 // of the encrypted state
	stateSum  [sha256.Size]byte
}

// Contents is a decrypted backup.
type Contents struct {
	Authority *pki.Authority // of the cluster
	Places    []NodeAddress  // the addresses of its nodes
	State     []byte         // as state.Snapshot.Persist wrote it
}

// NodeAddress is a node's addresses at the time of the backup. It reconnects surviving nodes to a
// cluster that has lost all servers.
type NodeAddress struct {
	Node   cluster.ID
	RPC    string // host:port
	Gossip string // host:port, or "" if unknown
}

// Write returns a backup file with the state that persist writes. With an empty passphrase, only
// the cluster itself can decrypt it. The caller sets the fields of about from At to Variables.
func Write(about About, authority *pki.Authority, passphrase string, places []NodeAddress, persist func(io.Writer) error) ([]byte, error) {
	key := make([]byte, keySize)
	rand.Read(key)
	about.Format, about.Authority = formatVersion, string(authority.PEM())
	var err error
	if about.Sealed, err = authority.Seal(key); err != nil {
		return nil, fmt.Errorf("write backup: %w", err)
	}
	if about.Own, err = authority.SealSecret(Purpose, key); err != nil {
		return nil, fmt.Errorf("write backup: %w", err)
	}
	if passphrase != "" {
		if about.Lock, err = newLock(passphrase, key); err != nil {
			return nil, fmt.Errorf("write backup: %w", err)
		}
	}
	text, err := json.MarshalIndent(about, "", "  ")
	if err != nil {
		return nil, fmt.Errorf("write backup: %w", err)
	}
	state, err := sealState(key, text, places, persist)
	if err != nil {
		return nil, fmt.Errorf("write backup: %w", err)
	}
	return pack(about.At, text, state)
}

// sealState compresses and encrypts a JSON line with the node addresses, followed by the state.
// about is authenticated with it, so neither can be swapped.
func sealState(key, about []byte, places []NodeAddress, persist func(io.Writer) error) ([]byte, error) {
	var packed bytes.Buffer
	z := gzip.NewWriter(&packed)
	if err := errors.Join(json.NewEncoder(z).Encode(places), persist(z), z.Close()); err != nil {
		return nil, err
	}
	return seal(key, packed.Bytes(), about)
}

// pack builds the archive.
func pack(at time.Time, about, state []byte) ([]byte, error) {
	var out bytes.Buffer
	out.Grow(len(state) + len(state)/1000 + len(about) + 8<<10) // with headers and padding
	z, err := gzip.NewWriterLevel(&out, gzip.NoCompression)     // ciphertext does not compress
	if err != nil {
		return nil, fmt.Errorf("write backup: %w", err)
	}
	archive := tar.NewWriter(z)
	for _, member := range []struct {
		name string
		text []byte
	}{{memberAbout, about}, {memberState, state}, {memberSums, checksumFile(about, sha256.Sum256(state))}} {
		header := &tar.Header{Name: member.name, Mode: 0o600, Size: int64(len(member.text)), ModTime: at.Truncate(time.Second), Typeflag: tar.TypeReg}
		if err := archive.WriteHeader(header); err != nil {
			return nil, fmt.Errorf("write backup: %w", err)
		}
		if _, err := archive.Write(member.text); err != nil {
			return nil, fmt.Errorf("write backup: %w", err)
		}
	}
	if err := errors.Join(archive.Close(), z.Close()); err != nil {
		return nil, fmt.Errorf("write backup: %w", err)
	}
	return out.Bytes(), nil
}

func checksumFile(about []byte, stateSum [sha256.Size]byte) []byte {
	return fmt.Appendf(nil, "%x  %s\n%x  %s\n", sha256.Sum256(about), memberAbout, stateSum, memberState)
}

// CAFingerprint returns the SHA-256 of the CA's public key, or nil if its certificate cannot be
// parsed.
func (a *About) CAFingerprint() []byte {
	certificate, err := pki.ParseCertificate([]byte(a.Authority))
	if err != nil {
		return nil
	}
	fingerprint := pki.Fingerprint(certificate)
	return fingerprint[:]
}

var (
	errNotBackup          = cluster.Errorf(cluster.CodeInvalid, "read backup: not a cluster backup written by `cluster operator snapshot save`")
	errCorrupt            = cluster.Errorf(cluster.CodeInvalid, "read backup: the file is corrupt or truncated: use another copy, or an older backup")
	errNoPassphraseLock   = cluster.Errorf(cluster.CodeRejected, "open backup: it was saved without a passphrase, so only servers of its own cluster can decrypt it")
	errWrongPassphrase    = cluster.Errorf(cluster.CodeRejected, "open backup: the passphrase is wrong")
	errPassphraseRequired = cluster.Errorf(cluster.CodeRejected, "open backup: it belongs to another cluster and requires the passphrase that it was saved with: pass -passphrase-file")
)

// Read is ReadSection for a file in memory.
func Read(file []byte) (*Archive, error) {
	return ReadSection(io.NewSectionReader(bytes.NewReader(file), 0, int64(len(file))))
}

// ReadSection verifies the checksums of a file in constant memory, and decrypts nothing. The archive
// reads the file again when it is opened.
func ReadSection(file *io.SectionReader) (*Archive, error) {
	r, about, err := readAbout(io.NewSectionReader(file, 0, file.Size()))
	if err != nil {
		return nil, err
	}
	a := &Archive{about: about, file: file}
	if err := json.Unmarshal(a.about, &a.About); err != nil {
		return nil, errCorrupt
	}
	if a.Format > formatVersion { // the rest may have another layout
		return nil, cluster.Errorf(cluster.CodeRejected, "read backup: it was written by version %s in format %d, but this binary supports up to format %d: use that version or a later one",
			a.Version, a.Format, formatVersion)
	}
	if err := r.next(memberState, file.Size()); err != nil {
		return nil, err
	}
	sum := sha256.New()
	if a.stateSize, err = io.Copy(sum, r); err != nil {
		return nil, errCorrupt
	}
	a.stateSum = [sha256.Size]byte(sum.Sum(nil))
	written, err := r.readMember(memberSums)
	if err != nil {
		return nil, err
	}
	if _, err := io.CopyN(io.Discard, r.gzip, maxPadding); err != io.EOF { // read up to the gzip checksum
		return nil, errCorrupt
	}
	if !bytes.Equal(written, checksumFile(a.about, a.stateSum)) {
		return nil, errCorrupt
	}
	return a, nil
}

// memberReader reads the members of an archive in order.
type memberReader struct {
	*tar.Reader
	gzip *gzip.Reader
}

// readAbout reads the first member, and returns the reader for the others.
func readAbout(file io.Reader) (*memberReader, []byte, error) {
	z, err := gzip.NewReader(file)
	if err != nil {
		return nil, nil, errNotBackup
	}
	r := &memberReader{tar.NewReader(z), z}
	about, err := r.readMember(memberAbout)
	return r, about, err
}

// next advances to the next member, which must have that name and at most limit bytes.
func (r *memberReader) next(name string, limit int64) error {
	header, err := r.Next()
	switch {
	case err == nil && header.Name != name && name == memberAbout, errors.Is(err, tar.ErrHeader) && name == memberAbout:
		return errNotBackup
	case err != nil, header.Name != name, header.Size > limit:
		return errCorrupt
	}
	return nil
}

// readMember reads the next member, one of the two small ones.
func (r *memberReader) readMember(name string) ([]byte, error) {
	if err := r.next(name, maxAbout); err != nil {
		return nil, err
	}
	text, err := io.ReadAll(r)
	if err != nil {
		return nil, errCorrupt
	}
	return text, nil
}

// Open decrypts the backup with its passphrase.
func (a *Archive) Open(passphrase string) (*Contents, error) {
	key, err := a.unlock(passphrase)
	if err != nil {
		return nil, err
	}
	return a.open(key)
}

// Verify checks in bounded memory that the passphrase opens the backup. For a state over 64 MB it
// checks the keys only, and relies on the checksums for the rest.
func (a *Archive) Verify(passphrase string) error {
	key, err := a.unlock(passphrase)
	if err != nil {
		return err
	}
	if _, err := pki.Unseal([]byte(a.Authority), a.Sealed, key); err != nil {
		return errCorrupt
	}
	if a.stateSize > maxVerified {
		return nil
	}
	_, err = a.decryptState(key)
	return err
}

// unlock returns the file's key.
func (a *Archive) unlock(passphrase string) ([]byte, error) {
	switch {
	case a.Lock == nil:
		return nil, errNoPassphraseLock
	case passphrase == "":
		return nil, errPassphraseRequired
	}
	return a.Lock.open(passphrase)
}

// decryptState reads the state into memory and decrypts it in place. The result is still compressed.
func (a *Archive) decryptState(key []byte) ([]byte, error) {
	r, _, err := readAbout(io.NewSectionReader(a.file, 0, a.file.Size()))
	if err != nil || r.next(memberState, a.stateSize) != nil {
		return nil, errCorrupt
	}
	aead, err := newAEAD(key)
	if err != nil || a.stateSize < int64(aead.NonceSize()) {
		return nil, errCorrupt
	}
	state := make([]byte, a.stateSize)
	if _, err := io.ReadFull(r, state); err != nil {
		return nil, errCorrupt
	}
	nonce, sealed := state[:aead.NonceSize()], state[aead.NonceSize():]
	packed, err := aead.Open(sealed[:0], nonce, sealed, a.about)
	if err != nil {
		return nil, errCorrupt
	}
	return packed, nil
}

// OpenOwn decrypts a backup with the CA of the cluster that made it.
func (a *Archive) OpenOwn(authority *pki.Authority) (*Contents, error) {
	key, err := authority.OpenSecret(Purpose, a.Own)
	if err != nil {
		return nil, fmt.Errorf("open backup: %w", err)
	}
	return a.open(key)
}

// open decrypts the backup with the file's key.
func (a *Archive) open(key []byte) (*Contents, error) {
	authority, err := pki.Unseal([]byte(a.Authority), a.Sealed, key)
	if err != nil {
		return nil, errCorrupt
	}
	packed, err := a.decryptState(key)
	if err != nil {
		return nil, err
	}
	z, err := gzip.NewReader(bytes.NewReader(packed))
	if err != nil {
		return nil, errCorrupt
	}
	text, err := io.ReadAll(z)
	if err != nil {
		return nil, errCorrupt
	}
	line, state, _ := bytes.Cut(text, []byte("\n"))
	found := &Contents{Authority: authority, State: state}
	if err := json.Unmarshal(line, &found.Places); err != nil {
		return nil, errCorrupt
	}
	return found, nil
}

func newLock(passphrase string, key []byte) (*Lock, error) {
	l := &Lock{Salt: make([]byte, saltSize), Work: scryptWork}
	rand.Read(l.Salt)
	derived, err := scrypt.Key([]byte(passphrase), l.Salt, l.Work, scryptBlockSize, 1, keySize)
	if err != nil {
		return nil, err
	}
	l.Sealed, err = seal(derived, key, nil)
	return l, err
}

func (l *Lock) open(passphrase string) ([]byte, error) {
	if l.Work > maxScryptWork {
		return nil, errCorrupt
	}
	derived, err := scrypt.Key([]byte(passphrase), l.Salt, l.Work, scryptBlockSize, 1, keySize)
	if err != nil {
		return nil, errCorrupt
	}
	key, err := unseal(derived, l.Sealed)
	if err != nil && passphrase != strings.TrimSpace(passphrase) {
		return nil, cluster.Errorf(cluster.CodeRejected, "%w: it starts or ends with a space, which counts as part of it", errWrongPassphrase)
	}
	if err != nil {
		return nil, errWrongPassphrase
	}
	return key, nil
}

// seal encrypts with AES-256-GCM. Decryption needs the same additionalData.
func seal(key, plain, additionalData []byte) ([]byte, error) {
	aead, err := newAEAD(key)
	if err != nil {
		return nil, err
	}
	nonce := make([]byte, aead.NonceSize(), aead.NonceSize()+len(plain)+aead.Overhead())
	rand.Read(nonce)
	return aead.Seal(nonce, nonce, plain, additionalData), nil
}

func unseal(key, sealed []byte) ([]byte, error) {
	aead, err := newAEAD(key)
	if err != nil {
		return nil, err
	}
	if len(sealed) < aead.NonceSize() {
		return nil, errCorrupt
	}
	return aead.Open(nil, sealed[:aead.NonceSize()], sealed[aead.NonceSize():], nil)
}

func newAEAD(key []byte) (cipher.AEAD, error) {
	block, err := aes.NewCipher(key)
	if err != nil {
		return nil, err
	}
	return cipher.NewGCM(block)
}
