package artifact

import (
	"bytes"
	"crypto/ed25519"
	"crypto/rand"
	"encoding/base64"
	"encoding/pem"
	"errors"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/cluster/cluster/cluster"
	"golang.org/x/crypto/ssh"
	"golang.org/x/crypto/ssh/knownhosts"
)

// newKey returns an SSH key, and its private key as a job would contain it.
func newKey(t *testing.T) (ssh.Signer, string) {
	_, private, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	signer, err := ssh.NewSignerFromKey(private)
	if err != nil {
		t.Fatal(err)
	}
	block, err := ssh.MarshalPrivateKey(private, "")
	if err != nil {
		t.Fatal(err)
	}
	return signer, base64.StdEncoding.EncodeToString(pem.EncodeToMemory(block))
}

// serveSSH serves the repository over SSH to clients with the key, and returns the address.
func (r *testRepo) serveSSH(t *testing.T, key ssh.PublicKey, hostKeys ...ssh.Signer) string {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	config := &ssh.ServerConfig{PublicKeyCallback: func(_ ssh.ConnMetadata, public ssh.PublicKey) (*ssh.Permissions, error) {
		if !bytes.Equal(public.Marshal(), key.Marshal()) {
			return nil, errors.New("another key")
		}
		return nil, nil
	}}
	for _, hostKey := range hostKeys {
		config.AddHostKey(hostKey)
	}
	var running sync.WaitGroup
	t.Cleanup(func() {
		listener.Close()
		running.Wait()
	})
	running.Go(func() {
		for {
			plain, err := listener.Accept()
			if err != nil {
				return
			}
			running.Go(func() {
				defer plain.Close()
				_, channels, requests, err := ssh.NewServerConn(plain, config)
				if err != nil {
					return
				}
				running.Go(func() { ssh.DiscardRequests(requests) })
				for offered := range channels {
					channel, requests, err := offered.Accept()
					if err != nil {
						return
					}
					running.Go(func() { r.serveSession(channel, requests) })
				}
			})
		}
	})
	return listener.Addr().String()
}

// serveSession runs git-upload-pack, the only command that the server allows.
func (r *testRepo) serveSession(channel ssh.Channel, requests <-chan *ssh.Request) {
	defer channel.Close()
	protocol := ""
	for request := range requests {
		switch request.Type {
		case "env":
			var variable struct{ Name, Value string }
			ssh.Unmarshal(request.Payload, &variable)
			protocol = variable.Value
			request.Reply(true, nil)
		case "exec":
			var command struct{ Text string }
			ssh.Unmarshal(request.Payload, &command)
			request.Reply(true, nil)
			path, _ := strings.CutPrefix(command.Text, "git-upload-pack ")
			c := exec.Command(r.program, "upload-pack", strings.Trim(path, "'"))
			c.Dir, c.Env = r.dir, []string{"PATH=" + os.Getenv("PATH"), "HOME=" + r.dir, "GIT_PROTOCOL=" + protocol}
			c.Stdout, c.Stderr = channel, channel.Stderr()
			in, _ := c.StdinPipe()
			go func() { // exits when the channel closes
				buffer := make([]byte, 4096)
				for {
					n, err := channel.Read(buffer)
					in.Write(buffer[:n])
					if err != nil {
						in.Close()
						return
					}
				}
			}()
			status := struct{ Code uint32 }{0}
			if c.Run() != nil {
				status.Code = 128
			}
			channel.SendRequest("exit-status", false, ssh.Marshal(&status))
			return
		}
	}
}

func TestGitFetchOverSSH(t *testing.T) {
	r := newTestRepo(t)
	host, _ := newKey(t)
	key, private := newKey(t)
	_, unknownKey := newKey(t)
	address := r.serveSSH(t, key.PublicKey(), host)
	w := newGitHarness(t)
	w.config.Allow = func(a netip.AddrPort) error {
		if a.String() != address {
			return errors.New("not the test's own")
		}
		return nil
	}
	w.config.KnownHosts = filepath.Join(t.TempDir(), "known")
	fetch := func(path, ref, key string) error {
		options := map[string]string{"ref": ref, "sshkey": key}
		return New(w.config).Fetch(t.Context(), cluster.Artifact{GetterSource: "git::ssh://git@" + address + path, GetterOptions: options}, w.place, nil)
	}
	line := knownhosts.Line([]string{address}, host.PublicKey())
	w.expectError(fetch("/~/shop.git", "", private), "unknown host key for", line)
	other := knownhosts.Line([]string{address}, key.PublicKey())
	if err := os.WriteFile(w.config.KnownHosts, []byte(other+"\n"), 0o644); err != nil {
		t.Fatal(err)
	}
	w.expectError(fetch("/~/shop.git", "", private), "has changed, which may indicate a man-in-the-middle attack")
	if err := os.WriteFile(w.config.KnownHosts, []byte(line+"\n"), 0o644); err != nil {
		t.Fatal(err)
	}
	w.expectError(fetch("/~/shop.git", "", unknownKey), "rejected the key in sshkey")
	w.expectError(fetch("/~/shop.git", "", ""), "set one that the host accepts")
	w.expectError(fetch("/~/shop.git", "", "nonsense"), "option sshkey is not a")
	w.expectError(fetch("/~/none.git", "", private), "reported: fatal: 'none.git' does not appear to be a git repository")
	w.expectError(fetch("/~/shop.git", "none", private), "the repository has no branch, tag or commit none")
	if err := fetch("/~/shop.git", "v1", private); err != nil {
		t.Error(err)
	}
	w.expectFiles("local/README=one")
	if err := fetch(r.dir+"/shop.git//conf", r.first[:8], private); err == nil || !strings.Contains(err.Error(), "conf not found in the artifact, whose top level has README") {
		t.Error(err)
	}
}
