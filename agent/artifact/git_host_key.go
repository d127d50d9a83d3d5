// This file verifies the SSH host key that a project has pinned.

package artifact

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"

	"golang.org/x/crypto/ssh"
)

// hostKeyPin is the expected key of one SSH server. It is safe for concurrent use.
type hostKeyPin struct {
	address string // host:port

	mu          sync.Mutex    // guards the fields below
	fingerprint string        // "" accepts the next key, and pins it
	keyType     string        // "" if only the fingerprint is known
	key         ssh.PublicKey // the one that was accepted, or nil
}

// parseHostKeyPin parses api.GitSource.HostKey.
func parseHostKeyPin(address, text string) (*hostKeyPin, error) {
	if text = strings.TrimSpace(text); text == "" || strings.HasPrefix(text, "SHA256:") {
		return &hostKeyPin{address: address, fingerprint: strings.TrimRight(text, "=")}, nil
	}
	key, _, _, _, err := ssh.ParseAuthorizedKey([]byte(text))
	if err != nil {
		return nil, errors.New(`the pinned host key is invalid: expected "TYPE BASE64", or a fingerprint such as SHA256:…`)
	}
	return &hostKeyPin{address: address, fingerprint: ssh.FingerprintSHA256(key), keyType: key.Type()}, nil
}

// changedKeyError means that a server has presented a key other than the pinned one.
type changedKeyError struct {
	address, pinned string
	key             ssh.PublicKey
}

func (e *changedKeyError) Error() string {
	return fmt.Sprintf("the host key of %s has changed from %s to %s, which may indicate a man-in-the-middle attack; "+
		"if the host has published the new key, run `cluster project update NAME -host-key %[3]s`", e.address, e.pinned, ssh.FingerprintSHA256(e.key))
}

// verify implements ssh.HostKeyCallback.
func (p *hostKeyPin) verify(_ string, _ net.Addr, key ssh.PublicKey) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	fingerprint := ssh.FingerprintSHA256(key)
	if p.fingerprint != "" && p.fingerprint != fingerprint {
		return &changedKeyError{p.address, p.fingerprint, key}
	}
	p.fingerprint, p.keyType, p.key = fingerprint, key.Type(), key
	return nil
}

// accepted returns the server's key as "TYPE BASE64", or "" if none was accepted.
func (p *hostKeyPin) accepted() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.key == nil {
		return ""
	}
	return strings.TrimSpace(string(ssh.MarshalAuthorizedKey(p.key)))
}

// connect connects to the server. A server has several keys, and presents the first type that the
// client asks for. A fingerprint does not reveal its key's type, so each type is then tried in turn.
func (p *hostKeyPin) connect(ctx context.Context, r *sshRemote) (*ssh.Client, error) {
	p.mu.Lock()
	pinnedType := p.keyType
	p.mu.Unlock()
	keyTypes := []string{ssh.KeyAlgoED25519, ssh.KeyAlgoECDSA256, ssh.KeyAlgoECDSA384, ssh.KeyAlgoECDSA521, ssh.KeyAlgoRSA}
	if pinnedType != "" {
		keyTypes = slices.Insert(keyTypes, 0, pinnedType)
	}
	config := r.config
	config.HostKeyCallback = p.verify
	var first *changedKeyError
	for len(keyTypes) > 0 {
		config.HostKeyAlgorithms = hostKeyAlgorithms(keyTypes...)
		client, err := r.connect(ctx, config)
		changed, isChanged := errors.AsType[*changedKeyError](err)
		switch {
		case first != nil && errors.As(err, new(*ssh.AlgorithmNegotiationError)): // it has no other key
			return nil, first
		case !isChanged:
			return client, err
		case pinnedType != "" || !slices.Contains(keyTypes, changed.key.Type()):
			return nil, changed
		}
		first = cmp.Or(first, changed)
		keyTypes = slices.DeleteFunc(keyTypes, func(keyType string) bool { return keyType == changed.key.Type() })
	}
	return nil, first
}
