// This file changes the state of a resource with drbdsetup.

package drbd

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/timeutil"
)

const (
	resourcePrefix = "cluster-"
	// commandTimeout exceeds DRBD's own timeouts for peers.
	commandTimeout = time.Minute
	// settleTimeout limits the wait for a state change that outlasts its command.
	settleTimeout = 2 * time.Second

	// maxRequests limits a primary's requests in flight, and a secondary's receive buffer in pages.
	maxRequests = 2048
	// activityLogExtents has room for all those requests, each of which can span two extents. A request
	// that waits for an extent counts as disk activity. While I/O is suspended it would wait forever, and
	// so would detach.
	activityLogExtents = 2*(maxRequests+1) + 1
)

// Resource is the DRBD resource of a replica. Its methods require Setup. All replicas of a volume have
// the same minor, so only one of them can be up on a host.
type Resource struct {
	Name  string
	Minor int
}

// ResourceOf returns a replica's resource.
func ResourceOf(replica cluster.ID, minor int) Resource {
	return Resource{resourcePrefix + replica.String(), minor}
}

func (r Resource) minor() string           { return strconv.Itoa(r.Minor) }
func (r Resource) device() string          { return "/dev/drbd" + r.minor() }
func (r Resource) file(kind string) string { return filepath.Join(runDir, r.Name+"."+kind) }
func (r Resource) splitBrainFile() string  { return runDir + "/minor-" + r.minor() + ".split-brain" }

func (r Resource) command(ctx context.Context, name string, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, commandTimeout)
	defer cancel()
	return runLocked(ctx, r.file("lock"), name, args...)
}

func (r Resource) setup(ctx context.Context, args ...string) error {
	_, err := r.command(ctx, "drbdsetup", args...)
	return err
}

func (r Resource) meta(ctx context.Context, disk string, args ...string) error {
	_, err := r.command(ctx, "drbdmeta", append([]string{"--force", r.minor(), "v08", disk, "internal"}, args...)...)
	return err
}

// MayBeUp reports whether the resource can exist. Unlike other methods, it does not require Setup.
func (r Resource) MayBeUp() bool { return exists(r.file("lock")) }

// Status returns the state after all earlier drbdsetup commands, including those of a killed agent.
func (r Resource) Status(ctx context.Context) (Status, error) {
	output, err := r.command(ctx, "drbdsetup", "events2", "all", "--now", "--statistics")
	if err != nil {
		return Status{}, err
	}
	all, err := parseStatus(output)
	return all[r.Name], err
}

func (r Resource) await(ctx context.Context, state string, timeout time.Duration, reached func(Status) bool) error {
	for deadline, delay := time.Now().Add(timeout), pollInterval; ; delay += delay / 2 {
		if s, err := r.Status(ctx); err != nil || reached(s) {
			return err
		}
		if time.Now().After(deadline) || !timeutil.Sleep(ctx, delay) {
			return fmt.Errorf("%s is not %s yet: see the kernel log", r.device(), state)
		}
	}
}

// Attach brings the resource up as a StandAlone secondary. resyncRate is in bytes per second.
func (r Resource) Attach(ctx context.Context, s Storage, resyncRate int64) error {
	disk, err := r.openDisk(s)
	if err != nil {
		return err
	}
	defer disk.Close()
	if err := r.meta(ctx, disk.Name(), "apply-al"); err != nil {
		return err
	}
	if err := r.setup(ctx, "new-resource", r.Name, "--on-no-data-accessible=suspend-io"); err != nil {
		return err
	}
	if err := r.setup(ctx, "new-minor", r.Name, r.minor(), "0"); err != nil {
		return err
	}
	if err := r.noteRate(resyncRate); err != nil {
		return err
	}
	// There is no --disk-timeout, because it aborts requests; see detach.
	return r.setup(ctx, append([]string{"attach", r.minor(), disk.Name(), disk.Name(), "internal",
		"--on-io-error=detach", "--fencing=resource-and-stonith", fmt.Sprint("--al-extents=", activityLogExtents)}, rateOptions(resyncRate)...)...)
}

// SetResyncRate changes the rate of an attached resource.
func (r Resource) SetResyncRate(ctx context.Context, bytesPerSecond int64) error {
	if readText(r.file("rate")) == fmt.Sprint(bytesPerSecond) { // the command briefly blocks writes
		return nil
	}
	if err := r.setup(ctx, append([]string{"disk-options", r.minor()}, rateOptions(bytesPerSecond)...)...); err != nil {
		return err
	}
	return r.noteRate(bytesPerSecond)
}

func (r Resource) noteRate(rate int64) error {
	return os.WriteFile(r.file("rate"), fmt.Append(nil, rate), 0o600)
}

// rateOptions let a resynchronization yield to tasks down to a quarter of its rate. With DRBD's default
// of 250 KiB/s, a busy volume would take days.
func rateOptions(bytesPerSecond int64) []string {
	kib := bytesPerSecond >> 10
	return []string{fmt.Sprintf("--c-max-rate=%d", kib), fmt.Sprintf("--c-min-rate=%d", kib/4), fmt.Sprintf("--resync-rate=%d", kib/4), "--c-fill-target=1M"}
}

// Link is the connection between two replicas.
type Link struct {
	Local, Remote netip.Addr
	Secret        string
}

// Secret returns the shared secret of two replicas, in either order. It keeps a replaced replica from
// connecting. The tunnel, not this secret, authenticates nodes.
func Secret(a, b cluster.ID) string {
	if a.Compare(b) > 0 {
		a, b = b, a
	}
	return fmt.Sprintf("%.24x", sha256.Sum256([]byte(a.String()+b.String())))
}

// describe returns the content of the link file: both endpoints, and the secret.
func (r Resource) describe(l Link) []string {
	endpoint := func(addr netip.Addr) string {
		family := "ipv4:"
		if addr.Is6() {
			family = "ipv6:"
		}
		return family + netip.AddrPortFrom(addr, uint16(cluster.ReplicationPortBase+r.Minor)).String()
	}
	return []string{endpoint(l.Local), endpoint(l.Remote), l.Secret}
}

// HasLink reports whether l was the argument of the last Connect.
func (r Resource) HasLink(l Link) bool {
	return readText(r.file("link")) == strings.Join(r.describe(l), " ")
}

// Connect makes a StandAlone resource connect to its peer, and does not wait for that.
func (r Resource) Connect(ctx context.Context, l Link) error {
	link := r.describe(l)
	if err := os.WriteFile(r.file("link"), []byte(strings.Join(link, " ")), 0o600); err != nil {
		return err
	}
	// Intervals are in seconds, and timeouts in tenths. A silent peer is dropped after ping-int plus
	// ping-timeout (6 s), and one that completes no write after timeout times ko-count (25 s). A busy
	// secondary can take one more ping-int to notice silence, so a short ping-int speeds up a failover.
	// After a primary's crash, checksums keep the unchanged part of its activity log from being sent.
	return r.setup(ctx, "connect", r.Name, link[0], link[1], "--protocol=C",
		"--ping-int=1", "--ping-timeout=50", "--timeout=25", "--ko-count=10", "--connect-int=3", "--socket-check-timeout=3",
		fmt.Sprint("--max-buffers=", maxRequests), "--cram-hmac-alg=sha256", "--shared-secret="+l.Secret, "--verify-alg=sha1",
		"--csums-alg=sha256", "--csums-after-crash-only=yes")
}

// Disconnect drops the connection without negotiating with the peer, and waits for StandAlone.
func (r Resource) Disconnect(ctx context.Context) error {
	var err error
	if link := strings.Fields(readText(r.file("link"))); len(link) >= 2 {
		err = r.setup(ctx, "disconnect", link[0], link[1], "--force=yes")
	}
	isStandAlone := func(s Status) bool { return s.Disk == "" || s.Connection == cluster.ConnectionStandAlone }
	if waitErr := r.await(ctx, "disconnected", settleTimeout, isStandAlone); waitErr != nil {
		return errors.Join(err, waitErr)
	}
	return nil // the command fails if there was no connection
}

// Resume makes a suspended StandAlone primary call the fence-peer handler again, which DRBD does
// whenever it gives up a connection.
func (r Resource) Resume(ctx context.Context) error {
	deadEnd := Link{netip.AddrFrom4([4]byte{127, 0, 0, 1}), netip.AddrFrom4([4]byte{127, 0, 0, 2}), rand.Text()}
	if err := r.Connect(ctx, deadEnd); err != nil {
		return err
	}
	if err := r.Disconnect(ctx); err != nil {
		return err
	}
	return r.await(ctx, "resumed", settleTimeout, func(s Status) bool { return !s.Suspended })
}

// HasPermit reports whether the fence-peer handler lets the primary continue alone.
func (r Resource) HasPermit() bool { return exists(r.file("permit")) }

// Grant writes the permit.
func (r Resource) Grant() error { return os.WriteFile(r.file("permit"), nil, 0o600) }

// Revoke removes the permit, if there is one.
func (r Resource) Revoke() error { return os.RemoveAll(r.file("permit")) }

// SplitBrain reports whether DRBD has detected a split brain since ClearSplitBrain.
func (r Resource) SplitBrain() bool { return exists(r.splitBrainFile()) }

// ClearSplitBrain forgets a detected split brain.
func (r Resource) ClearSplitBrain() { os.Remove(r.splitBrainFile()) }

// SkipInitialSync makes two connected blank disks UpToDate. Both must contain only zeros.
func (r Resource) SkipInitialSync(ctx context.Context) error {
	return r.setup(ctx, "new-current-uuid", r.minor(), "--clear-bitmap=yes")
}

// Promote makes the resource primary. With force, its disk need not be UpToDate.
func (r Resource) Promote(ctx context.Context, force bool) error {
	if force {
		return r.setup(ctx, "primary", r.minor(), "--force=yes")
	}
	return r.setup(ctx, "primary", r.minor())
}

// Demote makes the resource secondary. It fails while the device is open.
func (r Resource) Demote(ctx context.Context) error { return r.setup(ctx, "secondary", r.minor()) }

// Down removes a resource whose device is not open. To the peer it looks like a power loss.
func (r Resource) Down(ctx context.Context) error {
	if err := r.Disconnect(ctx); err != nil {
		return err
	}
	return r.leave(ctx)
}

// leave is like Down, but a connected secondary outdates itself, so that its primary does not suspend.
func (r Resource) leave(ctx context.Context) error {
	if err := r.setup(ctx, "down", r.Name); err != nil {
		return err
	}
	r.removeLoop()
	return errors.Join(os.RemoveAll(r.file("link")), r.EndVerify())
}

// Forget removes the files of a resource that is down and will not be used again.
func (r Resource) Forget() {
	files, _ := filepath.Glob(r.file("*"))
	for _, file := range files {
		os.Remove(file)
	}
	r.ClearSplitBrain()
}
