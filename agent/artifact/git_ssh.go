// This file connects to Git repositories over SSH, for the relay and for resolving refs.

package artifact

import (
	"cmp"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/url"
	"strings"
	"time"

	"golang.org/x/crypto/ssh"
	"golang.org/x/crypto/ssh/knownhosts"

	"github.com/cluster/cluster/internal/text/oneline"
)

// sshRemote is a repository on an SSH server. It uses the source's key, never the keys of the host's
// users.
type sshRemote struct {
	dialer  *net.Dialer
	config  ssh.ClientConfig
	pin     *hostKeyPin // if nil, config verifies the host key
	host    string
	address string // host:port
	path    string // of the repository on the server
}

func (f *Fetcher) newSSHRemote(s source) (*sshRemote, error) {
	key, err := parseSSHKey(s.options["sshkey"])
	if err != nil {
		return nil, invalidError{s.project.explain(sshKeyError{err})}
	}
	r := &sshRemote{dialer: f.dialer(), host: s.url.Hostname(), address: sshAddress(s.url)}
	r.path = strings.TrimPrefix(s.url.Path, "/~/") // this prefix marks a path relative to the home directory
	r.config = ssh.ClientConfig{User: cmp.Or(s.url.User.Username(), "git"), Auth: []ssh.AuthMethod{ssh.PublicKeys(key)}}
	if s.project != nil && s.project.hostKey != nil && s.project.hostKey.address == r.address {
		r.pin = s.project.hostKey
		return r, nil
	}
	return r, f.configureHostKey(&r.config, r.address, s.insecure)
}

func sshAddress(u *url.URL) string { return net.JoinHostPort(u.Hostname(), cmp.Or(u.Port(), "22")) }

// sshKeyError means that a source has no usable private key.
type sshKeyError struct{ error }

// rejectedKeyError is the host that has rejected a source's private key.
type rejectedKeyError string

func (host rejectedKeyError) Error() string {
	return string(host) + " rejected the key in sshkey: give its public key access to the repository"
}

// connect opens an authenticated connection, which is closed when ctx is done.
func (r *sshRemote) connect(ctx context.Context, config ssh.ClientConfig) (*ssh.Client, error) {
	plain, err := r.dialer.DialContext(ctx, "tcp", r.address)
	if err != nil {
		return nil, explainHostError(err, r.host)
	}
	context.AfterFunc(ctx, func() { plain.Close() })
	connection, channels, requests, err := ssh.NewClientConn(plain, r.address, &config)
	if err != nil && strings.Contains(err.Error(), "unable to authenticate") {
		return nil, rejectedKeyError(r.host)
	}
	if err != nil {
		return nil, err
	}
	return ssh.NewClient(connection, channels, requests), nil
}

// uploadPack is a git-upload-pack process on an SSH server.
type uploadPack struct {
	host           string
	session        *ssh.Session
	stdin          io.WriteCloser
	stdout, stderr io.Reader
}

// startUploadPack starts the process, and asks for a protocol such as "version=2" unless that is
// empty. The caller must cancel ctx, which closes the connection.
func (r *sshRemote) startUploadPack(ctx context.Context, protocol string) (_ *uploadPack, err error) {
	var client *ssh.Client
	if r.pin != nil {
		client, err = r.pin.connect(ctx, r)
	} else {
		client, err = r.connect(ctx, r.config)
	}
	if err != nil {
		return nil, err
	}
	p := &uploadPack{host: r.host}
	if p.session, err = client.NewSession(); err != nil {
		return nil, err
	}
	if protocol != "" {
		p.session.Setenv("GIT_PROTOCOL", protocol) // a server that rejects this uses the older protocol
	}
	var errs [3]error
	p.stdin, errs[0] = p.session.StdinPipe()
	p.stdout, errs[1] = p.session.StdoutPipe()
	p.stderr, errs[2] = p.session.StderrPipe()
	if err := cmp.Or(errs[:]...); err != nil {
		return nil, err
	}
	return p, p.session.Start("git-upload-pack '" + strings.ReplaceAll(r.path, "'", `'\''`) + "'")
}

// remoteError is the message of a failed git-upload-pack. Most hosts report missing access this way.
type remoteError struct{ host, text string }

func (e remoteError) Error() string { return fmt.Sprintf("%s reported: %s", e.host, e.text) }

// wait returns the error of a process whose output has ended, or nil if it has succeeded.
func (p *uploadPack) wait() error {
	err := p.session.Wait()
	if err == nil {
		return nil
	}
	stderr, _ := io.ReadAll(io.LimitReader(p.stderr, 4096)) // it has ended with the session
	if text := oneline.Clean(string(stderr), 500); text != "" {
		return remoteError{p.host, text}
	}
	return fmt.Errorf("%s: %w", p.host, err)
}

// sshRelay forwards git's requests to a repository over SSH.
type sshRelay struct {
	*gitRelay
	remote       *sshRemote
	token        string // the secret path that authenticates the local git process
	stallTimeout time.Duration
}

func (f *Fetcher) startSSHRelay(ctx context.Context, r *gitRelay, s source, token string, listener net.Listener) error {
	remote, err := f.newSSHRemote(s)
	if err != nil {
		return err
	}
	relay := &sshRelay{gitRelay: r, remote: remote, token: token, stallTimeout: f.config.Stall}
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
			config.HostKeyAlgorithms = append(config.HostKeyAlgorithms, hostKeyAlgorithms(k.Key.Type())...)
		}
	}
	config.HostKeyCallback = func(host string, at net.Addr, key ssh.PublicKey) error {
		err := known(host, at, key)
		e, isKeyErr := errors.AsType[*knownhosts.KeyError](err)
		switch {
		case isKeyErr && len(e.Want) == 0:
			return unknownHostError{fmt.Errorf("unknown host key for %s, %s: if it matches the key that the host publishes, add this line to %s: %s",
				host, ssh.FingerprintSHA256(key), f.config.KnownHosts, knownhosts.Line([]string{host}, key))}
		case isKeyErr:
			return fmt.Errorf("the host key of %s has changed, which may indicate a man-in-the-middle attack; if the host has a new key, update %s", host, f.config.KnownHosts)
		}
		return err
	}
	return nil
}

// unknownHostError means that the known hosts file has no key of a host.
type unknownHostError struct{ error }

// hostKeyAlgorithms returns the signature algorithms of key types, in the same order.
func hostKeyAlgorithms(keyTypes ...string) (all []string) {
	for _, keyType := range keyTypes {
		if keyType == ssh.KeyAlgoRSA {
			all = append(all, ssh.KeyAlgoRSASHA512, ssh.KeyAlgoRSASHA256)
		} else {
			all = append(all, keyType)
		}
	}
	return all
}

// noKey is a key that matches no host. Checking it yields the list of known keys.
type noKey struct{}

func (noKey) Type() string                        { return "none" }
func (noKey) Marshal() []byte                     { return nil }
func (noKey) Verify([]byte, *ssh.Signature) error { return errors.New("no key") }

// forward relays one connection from git to the repository.
func (r *sshRelay) forward(ctx context.Context, from net.Conn) error {
	line, err := (&packetReader{from: from}).next()
	gitRequest := strings.Split(string(line), "\x00")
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

// runUploadPack connects git to the repository's git-upload-pack. request has git's command and its
// parameters.
func (r *sshRelay) runUploadPack(ctx context.Context, request []string, from net.Conn, body *meteredBody) error {
	protocol := ""
	for _, param := range request {
		if strings.HasPrefix(param, "version=") {
			protocol = param
		}
	}
	process, err := r.remote.startUploadPack(ctx, protocol)
	if err != nil {
		return err
	}
	r.running.Go(func() {
		io.Copy(process.stdin, from) // until git is done, or forward closes both connections
		process.stdin.Close()
	})
	body.Reader = process.stdout
	if _, err := io.Copy(from, body); err != nil {
		return err
	}
	return process.wait()
}
