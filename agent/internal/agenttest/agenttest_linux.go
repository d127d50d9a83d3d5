package agenttest

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/agent/gossip"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver/container"
	"github.com/cluster/cluster/internal/files/fstree"
	"github.com/cluster/cluster/internal/testhost"
)

// WithTmpfs runs f in a new mount namespace, with a tmpfs of the given size at path. It skips the
// test if that is not possible.
func WithTmpfs(t *testing.T, path, size string, f func() error) error {
	t.Helper()
	testhost.NeedsNamespaces(t)
	var err error
	container.OnLockedThread(func() {
		if err = unix.Unshare(unix.CLONE_NEWNS); err != nil {
			return
		}
		if err = errors.Join(unix.Mount("", "/", "", unix.MS_PRIVATE|unix.MS_REC, ""), unix.Mount("disk", path, "tmpfs", 0, "size="+size)); err != nil {
			return
		}
		err = errors.Join(f(), unix.Unmount(path, 0))
	})
	return err
}

// InNetns runs f in a new, empty network namespace. It skips the test if that is not possible.
func InNetns(t *testing.T, f func() error) error {
	t.Helper()
	testhost.NeedsNamespaces(t)
	var err error
	container.OnLockedThread(func() {
		if err = unix.Unshare(unix.CLONE_NEWNET); err == nil {
			err = f()
		}
	})
	return err
}

// FreePort returns a port that is free on all addresses, for both TCP and UDP.
func FreePort(t *testing.T) int {
	t.Helper()
	for range 100 {
		l, err := net.Listen("tcp", "0.0.0.0:0")
		if err != nil {
			t.Fatal(err)
		}
		port := l.Addr().(*net.TCPAddr).Port
		packets, err := net.ListenPacket("udp", fmt.Sprint("0.0.0.0:", port))
		l.Close()
		if err == nil {
			packets.Close()
			return port
		}
	}
	t.Fatal("no port is free")
	return 0
}

// Member returns the gossip member with ID n, address 10.0.0.n and the given record.
func Member(n byte, record cluster.Record, state cluster.MemberState) gossip.Member {
	record.Node = cluster.ID{n}
	record.RPC = netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, 0, 0, n}), 4647).String()
	var parts cluster.RecordParts
	return gossip.Member{ID: record.Node, Address: netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, 0, 0, n}), 4648), State: state,
		Registration: 1, Edition: 1, Parts: parts.Update(record)}
}

// WriteReadOnlyTaskDir creates a read-only directory with a file under allocDir. It removes dataDir
// when the test ends.
func WriteReadOnlyTaskDir(t *testing.T, dataDir, allocDir string) {
	t.Helper()
	t.Cleanup(func() { fstree.RemoveAll(dataDir) })
	cache := filepath.Join(allocDir, "id/web/local/cache")
	if err := errors.Join(os.MkdirAll(cache, 0o755), os.WriteFile(cache+"/go.mod", nil, 0o444), os.Chmod(cache, 0o555)); err != nil {
		t.Fatal(err)
	}
}
