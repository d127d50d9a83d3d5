// This file implements the relay's SSH transport for Git repositories.

package artifact

import (
	"bytes"
	"context"
	"encoding/base64"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"strings"
	"time"

	"golang.org/x/crypto/ssh"
	"golang.org/x/crypto/ssh/knownhosts"
)

// sshRelay forwards git's requests to a repository over SSH. It uses the artifact's key, never the
// keys of the host's users.
type sshRelay struct {
	*gitRelay
	dialer       *net.Dialer
	config       *ssh.ClientConfig
	address      string // host:port
	path         string // of the repository on the server
	token        string // the secret path that authenticates the local git process
	stallTimeout time.Duration
}

func (f *Fetcher) startSSHRelay(ctx context.Context, r *gitRelay, s source, token string, listener net.Listener) error {
	key, err := parseSSHKey(s.options["sshkey"])
	if err != nil {
		return invalidError{err}
	}
	port := s.url.Port()
	if port == "" {
		port = "22"
	}
	relay := &sshRelay{gitRelay: r, dialer: f.dialer(), address: net.JoinHostPort(s.url.Hostname(), port), token: token, stallTimeout: f.config.Stall}
	relay.path = strings.TrimPrefix(s.url.Path, "/~/") // this prefix marks a path relative to the home directory
	user := s.url.User.Username()
	if user == "" {
		user = "git"
	}
	relay.config = &ssh.ClientConfig{User: user, Auth: []ssh.AuthMethod{ssh.PublicKeys(key)}}
	if err := f.configureHostKey(relay.config, relay.address, s.insecure); err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	r.stop = func() {
		cancel()
		listener.Close()
	}
	r.running.Go(func() {
		for {
			from, err := listener.Accept()
			if err != nil {
				return // the listener is closed; git reports any other failure
			}
			r.running.Go(func() {
				defer context.AfterFunc(ctx, func() { from.Close() })()
				defer from.Close()
				if err := relay.forward(ctx, from); err != nil {
					r.fail(err)
				}
			})
		}
	})
	return nil
}

// parseSSHKey parses a private key from a job, in PEM format or base64-encoded.
func parseSSHKey(text string) (ssh.Signer, error) {
	if text == "" {
		return nil, errors.New(`fetching a repository over SSH requires a key: set one that the host accepts, as in options { sshkey = base64encode(file("key")) }, or use an https:// URL`)
	}
	key := []byte(text)
	if !strings.Contains(text, "-----BEGIN") {
		var err error
		text = strings.NewReplacer(" ", "+", "-", "+", "_", "/", "\n", "", "\r", "", "=", "").Replace(text) // URL decoding turns + into a space
		if key, err = base64.RawStdEncoding.DecodeString(text); err != nil {
			return nil, errors.New("option sshkey is not a base64-encoded private key")
		}
	}
	signer, err := ssh.ParsePrivateKey(key)
	if _, locked := errors.AsType[*ssh.PassphraseMissingError](err); locked {
		return nil, errors.New("option sshkey is protected by a passphrase: use a key without one")
	}
	if err != nil {
		return nil, errors.New("option sshkey is not a supported SSH private key")
	}
	return signer, nil
}

// configureHostKey sets up host key verification from the known hosts file.
func (f *Fetcher) configureHostKey(config *ssh.ClientConfig, address string, insecure bool) error {
	if insecure {
		config.HostKeyCallback = ssh.InsecureIgnoreHostKey()
		return nil
	}
	known, err := knownhosts.New(f.config.KnownHosts)
	if errors.Is(err, fs.ErrNotExist) {
		known, err = knownhosts.New()
	}
	if err != nil {
		return fmt.Errorf("read known hosts: %w", err)
	}
	// A host has several keys. Request only the types that the known hosts file has.
	e, _ := errors.AsType[*knownhosts.KeyError](known(address, &net.TCPAddr{}, noKey{}))
	if e != nil {
		for _, k := range e.Want {
			if kind := k.Key.Type(); kind == ssh.KeyAlgoRSA {
				config.HostKeyAlgorithms = append(config.HostKeyAlgorithms, ssh.KeyAlgoRSASHA512, ssh.KeyAlgoRSASHA256)
			} else {
				config.HostKeyAlgorithms = append(config.HostKeyAlgorithms, kind)
			}
		}
	}
	config.HostKeyCallback = func(host string, at net.Addr, key ssh.PublicKey) error {
		err := known(host, at, key)
		e, isKeyErr := errors.AsType[*knownhosts.KeyError](err)
		switch {
		case isKeyErr && len(e.Want) == 0:
			return fmt.Errorf("unknown host key for %s, %s: if it matches the key that the host publishes, add this line to %s: %s",
				host, ssh.FingerprintSHA256(key), f.config.KnownHosts, knownhosts.Line([]string{host}, key))
		case isKeyErr:
			return fmt.Errorf("the host key of %s has changed, which may indicate a man-in-the-middle attack; if the host has a new key, update %s", host, f.config.KnownHosts)
		}
		return err
	}
	return nil
}

// noKey is a key that matches no host. Checking it yields the list of known keys.
type noKey struct{}

func (noKey) Type() string                        { return "none" }
func (noKey) Marshal() []byte                     { return nil }
func (noKey) Verify([]byte, *ssh.Signature) error { return errors.New("no key") }

// forward relays one connection from git to the repository.
func (r *sshRelay) forward(ctx context.Context, from net.Conn) error {
	gitRequest, err := readGitRequest(from)
	if err != nil || gitRequest[0] != "git-upload-pack "+r.token {
		return nil // not from this fetch's git process
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	report, limit := r.meter()
	body := &meteredBody{total: -1, limit: limit, progress: report, stallTimeout: r.stallTimeout}
	body.timer = time.AfterFunc(r.stallTimeout, func() { cancel(errStalled) })
	defer body.timer.Stop()
	if err := r.runUploadPack(ctx, gitRequest, from, body); err != nil {
		if context.Cause(ctx) == errStalled {
			return body.stallError()
		}
		return causeOr(ctx, err)
	}
	return nil
}

// readGitRequest reads the first pkt-line of the Git protocol, and returns the command and its
// parameters.
func readGitRequest(from io.Reader) ([]string, error) {
	var digits [4]byte
	if _, err := io.ReadFull(from, digits[:]); err != nil {
		return nil, err
	}
	size, err := hex.DecodeString(string(digits[:]))
	if err != nil {
		return nil, err
	}
	line := make([]byte, binary.BigEndian.Uint16(size))
	if len(line) < len(digits) || len(line) > 1024 {
		return nil, errors.New("not a Git protocol line")
	}
	line = line[len(digits):]
	_, err = io.ReadFull(from, line)
	return strings.Split(string(line), "\x00"), err
}

func (r *sshRelay) runUploadPack(ctx context.Context, gitRequest []string, from net.Conn, body *meteredBody) error {
	host, _, _ := net.SplitHostPort(r.address)
	plain, err := r.dialer.DialContext(ctx, "tcp", r.address)
	if err != nil {
		return explainHostError(err, host)
	}
	defer context.AfterFunc(ctx, func() { plain.Close() })()
	defer plain.Close()
	connection, channels, requests, err := ssh.NewClientConn(plain, r.address, r.config)
	if err != nil {
		if strings.Contains(err.Error(), "unable to authenticate") {
			return fmt.Errorf("%s rejected the key in sshkey: give its public key access to the repository", host)
		}
		return err
	}
	client := ssh.NewClient(connection, channels, requests)
	defer client.Close()
	session, err := client.NewSession()
	if err != nil {
		return err
	}
	for _, param := range gitRequest {
		if strings.HasPrefix(param, "version=") {
			session.Setenv("GIT_PROTOCOL", param) // a server that rejects this uses the older protocol
		}
	}
	to, err := session.StdinPipe()
	if err != nil {
		return err
	}
	if body.Reader, err = session.StdoutPipe(); err != nil {
		return err
	}
	var stderr bytes.Buffer
	session.Stderr = &stderr
	if err := session.Start("git-upload-pack '" + strings.ReplaceAll(r.path, "'", `'\''`) + "'"); err != nil {
		return err
	}
	r.running.Go(func() {
		io.Copy(to, from) // until git is done, or forward closes both connections
		to.Close()
	})
	if _, err := io.Copy(from, body); err != nil {
		return err
	}
	if err := session.Wait(); err != nil {
		if text := strings.TrimSpace(stderr.String()); text != "" {
			return fmt.Errorf("%s reported: %.500s", host, text)
		}
		return fmt.Errorf("%s: %w", host, err)
	}
	return nil
}
