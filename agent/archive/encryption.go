// This file encrypts and decrypts backups with age.

package archive

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"filippo.io/age"
	"filippo.io/age/armor"

	"github.com/cluster/cluster/cluster"
)

const (
	// EncryptedSuffix ends the name of an encrypted backup.
	EncryptedSuffix = ".age"
	// MaxRecipients limits the recipients of one backup.
	MaxRecipients = 20

	ageMagic = "age-encryption.org/"
	// recipientStanza is the type of the header entry that lists a backup's public keys, so that an
	// error can name the identity that is needed. age skips entries of unknown types.
	recipientStanza = "cluster-recipients"
	// maxHeaderSize limits how much of a file is read before its header must have ended.
	maxHeaderSize = 1 << 20
)

// Recipients are age public keys (age1…). Each one's identity decrypts a backup.
type Recipients []string

// Check returns an error for too many recipients or an invalid one. It never quotes a private key.
func (r Recipients) Check() error {
	_, err := r.parse()
	return err
}

func (r Recipients) parse() (keys []age.Recipient, err error) {
	if len(r) > MaxRecipients {
		return nil, cluster.Errorf(cluster.CodeInvalid, "there are %d recipients, and the limit is %d", len(r), MaxRecipients)
	}
	for i, text := range r {
		//lint:ignore SA1019 recipients are X25519 keys, which users and older releases have
		key, err := age.ParseX25519Recipient(text)
		switch upper := strings.ToUpper(text); {
		case err == nil:
			keys = append(keys, key)
		case strings.Contains(upper, "SECRET-KEY"), strings.Contains(upper, "PRIVATE KEY"):
			return nil, cluster.Errorf(cluster.CodeInvalid, "recipient %d is a private key: use its public key, which `age-keygen -y FILE` prints", i+1)
		default:
			return nil, cluster.Errorf(cluster.CodeInvalid, "recipient %.70q is not an age public key: expected age1… from `age-keygen`; SSH, post-quantum and plugin keys are not supported", text)
		}
	}
	return keys, nil
}

// ParseRecipients reads a file with one recipient per line, like `age -R`.
func ParseRecipients(text []byte) (Recipients, error) {
	r := Recipients(keyLines(text))
	if len(r) == 0 {
		return nil, cluster.Errorf(cluster.CodeInvalid, "it has no recipients: expected one age public key (age1…) per line")
	}
	return r, r.Check()
}

// keyLines returns the lines of a key file, without empty ones and comments.
func keyLines(text []byte) (lines []string) {
	for line := range strings.Lines(strings.TrimPrefix(string(text), "\ufeff")) {
		if line = strings.TrimSpace(line); line != "" && !strings.HasPrefix(line, "#") {
			lines = append(lines, line)
		}
	}
	return lines
}

// Encrypt returns a writer that encrypts to the recipients. Closing it completes the file, and does
// not close to.
func (r Recipients) Encrypt(to io.Writer) (io.WriteCloser, error) {
	keys, err := r.parse()
	if err != nil {
		return nil, err
	}
	if len(keys) > 0 {
		keys = append(keys, recipientNote(r))
	}
	return age.Encrypt(to, keys...)
}

// recipientNote writes the recipientStanza. It holds no secret.
type recipientNote Recipients

// Wrap implements age.Recipient.
func (n recipientNote) Wrap([]byte) ([]*age.Stanza, error) {
	return []*age.Stanza{{Type: recipientStanza, Args: n}}, nil
}

// Unwrap implements age.Identity. It collects the valid recipients, and matches no file.
func (n *recipientNote) Unwrap(stanzas []*age.Stanza) ([]byte, error) {
	for _, s := range stanzas {
		if s.Type == recipientStanza && Recipients(s.Args).Check() == nil {
			*n = s.Args
		}
	}
	return nil, age.ErrIncorrectIdentity
}

// Identities are age private keys. The zero value has none.
type Identities struct{ keys []age.Identity }

// GenerateKey returns a new key pair, for a temporary file that only this process can read.
func GenerateKey() (Recipients, Identities, error) {
	//lint:ignore SA1019 recipients are X25519 keys, which users and older releases have
	key, err := age.GenerateX25519Identity()
	if err != nil {
		return nil, Identities{}, err
	}
	return Recipients{key.Recipient().String()}, Identities{[]age.Identity{key}}, nil
}

// Add parses an identity file as `age-keygen` writes it. If the file is itself encrypted (`age -p`),
// Add calls passphrase, which may be nil. Errors never quote the file.
func (ids *Identities) Add(text []byte, passphrase func() (string, error)) error {
	if from := bufio.NewReader(bytes.NewReader(text)); isEncrypted(from) {
		var err error
		if text, err = unlockIdentity(from, passphrase); err != nil {
			return err
		}
	}
	lines := keyLines(text)
	if len(lines) == 0 {
		return cluster.Errorf(cluster.CodeInvalid, "it has no identity: expected the line AGE-SECRET-KEY-1… from `age-keygen`")
	}
	for _, line := range lines {
		key, err := age.ParseX25519Identity(line)
		switch {
		case err == nil:
			ids.keys = append(ids.keys, key)
		case strings.HasPrefix(line, "age1"):
			return cluster.Errorf(cluster.CodeInvalid, "it is a public key: use the matching private key, AGE-SECRET-KEY-1…")
		default:
			return cluster.Errorf(cluster.CodeInvalid, "it is not an age identity: expected AGE-SECRET-KEY-1… from `age-keygen`; for SSH, post-quantum and plugin keys, decrypt the backup with `age -d` first")
		}
	}
	return nil
}

func unlockIdentity(from *bufio.Reader, passphrase func() (string, error)) ([]byte, error) {
	if passphrase == nil {
		return nil, cluster.Errorf(cluster.CodeInvalid, "it is protected by a passphrase: decrypt it with `age -d` first")
	}
	words, err := passphrase()
	if err != nil {
		return nil, err
	}
	key, err := age.NewScryptIdentity(words)
	if err != nil {
		return nil, err
	}
	plain, err := age.Decrypt(dearmor(from), key)
	if err != nil {
		return nil, cluster.Errorf(cluster.CodeInvalid, "the passphrase is wrong, or the file is not an identity")
	}
	return io.ReadAll(plain)
}

// Export returns the private keys in the format that Add reads.
func (ids Identities) Export() string {
	var text strings.Builder
	for _, key := range ids.keys {
		fmt.Fprintln(&text, key)
	}
	return text.String()
}

// IdentityError is the error for an encrypted backup that none of the identities decrypts. It has
// CodeInvalid when it is wrapped by this package.
type IdentityError struct {
	Recipients Recipients // empty if the file does not name them, as when `age` wrote it
	Tried      bool       // identities were given
}

// Error names the identity that is needed.
func (e *IdentityError) Error() string {
	needed := "the age identity (private key) of one of its recipients"
	if len(e.Recipients) > 0 {
		needed = "the age identity (private key) of " + strings.Join(e.Recipients, " or ")
	}
	if e.Tried {
		return "it is encrypted to another key, and needs " + needed
	}
	return "it is encrypted, and needs " + needed
}

func hasPrefix(from *bufio.Reader, prefix string) bool {
	start, _ := from.Peek(len(prefix)) // the next read repeats an error
	return string(start) == prefix
}

// isEncrypted reports whether from is at the start of an age file, binary or armored.
func isEncrypted(from *bufio.Reader) bool {
	return hasPrefix(from, ageMagic) || hasPrefix(from, armor.Header)
}

func dearmor(from *bufio.Reader) io.Reader {
	if hasPrefix(from, armor.Header) {
		return armor.NewReader(from)
	}
	return from
}

// decrypt returns the content of from, which is decrypted if it is an age file. Closing the result
// closes from, and so does an error.
func (ids Identities) decrypt(from io.ReadCloser) (io.ReadCloser, error) {
	source := &trackingReader{ReadCloser: from}
	buffered := bufio.NewReader(source)
	if !isEncrypted(buffered) {
		if err := source.failure(); err != nil {
			return nil, errors.Join(err, from.Close())
		}
		return readCloser{buffered, from.Close}, nil
	}
	var named recipientNote
	limited := &io.LimitedReader{R: dearmor(buffered), N: maxHeaderSize}
	plain, err := age.Decrypt(limited, append(slices.Clone(ids.keys), &named)...)
	limited.N = 1<<63 - 1
	r := &decryptReader{plain, source}
	if _, unmatched := errors.AsType[*age.NoIdentityMatchError](err); unmatched {
		err = cluster.ErrorIdentityRequired.Errorf(cluster.CodeInvalid, "%w", &IdentityError{Recipients(named), len(ids.keys) > 0})
	} else if err != nil {
		err = r.explain(err)
	}
	if err != nil {
		return nil, errors.Join(err, from.Close())
	}
	return readCloser{r, from.Close}, nil
}

// decryptReader reports age's errors as a damaged backup, unless reading the source has failed.
type decryptReader struct {
	plain  io.Reader
	source *trackingReader
}

func (r *decryptReader) Read(p []byte) (int, error) {
	n, err := r.plain.Read(p)
	if err != nil && err != io.EOF {
		err = r.explain(err)
	}
	return n, err
}

func (r *decryptReader) explain(err error) error {
	if failure := r.source.failure(); failure != nil {
		return failure
	}
	return cluster.Errorf(cluster.CodeInvalid, "decrypt volume backup: it is truncated or corrupt: %.200v", err)
}
