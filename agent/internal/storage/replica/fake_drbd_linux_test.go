package replica

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/cluster/cluster/agent/internal/storage/drbd"
	"github.com/cluster/cluster/agent/volume"
	"github.com/cluster/cluster/cluster"
)

// metadataBytes is what the fake's storage has beyond its capacity.
const metadataBytes = 4 << 20

// fakeDRBD is a resource and its peer. Its storage is a real file, and its file system a directory that
// Create and MakeFilesystem empty. Like DRBD, it destroys data without asking. world.mu guards its fields.
type fakeDRBD struct {
	world *world
	name  string

	status          drbd.Status
	disk, peerDisk  cluster.DiskState // in the metadata, which survives a reboot
	storageBytes    int64
	permit, mounted bool
	link            drbd.Link
	verification    *drbd.Verification
}

func (w *world) resource(name string) (r *fakeDRBD) {
	w.locked(func() {
		r = cmp.Or(w.resources[name], &fakeDRBD{world: w, name: name, peerDisk: cluster.DiskInconsistent})
		w.resources[name] = r
	})
	return r
}

func (w *world) ownResource() *fakeDRBD { return w.resource(drbd.ResourceOf(self, 0).Name) }

// losePeer breaks the connection, which suspends a primary.
func (w *world) losePeer() {
	r := w.ownResource()
	w.locked(func() {
		w.peerDown = true
		r.disconnect(cluster.ConnectionConnecting)
	})
	w.manager.wakeIf(func(*controller) bool { return true })
}

func (r *fakeDRBD) filesystemDir() string { return filepath.Join(r.world.dir, r.name) }

func (r *fakeDRBD) erase() error { return os.RemoveAll(r.filesystemDir()) }

func (r *fakeDRBD) down() { r.status, r.permit, r.mounted = drbd.Status{}, false, false }

func (r *fakeDRBD) disconnect(to cluster.ConnectionState) {
	s := &r.status
	s.Suspended = s.Suspended || s.Primary && s.Connection == cluster.ConnectionConnected && !r.permit
	s.Connection, s.PeerDisk = to, ""
}

// synchronize makes the disk UpToDate, and the peer's if that is connected.
func (r *fakeDRBD) synchronize() {
	r.disk, r.status.Disk = cluster.DiskUpToDate, cluster.DiskUpToDate
	if r.status.Connection == cluster.ConnectionConnected {
		r.peerDisk, r.status.PeerDisk = cluster.DiskUpToDate, cluster.DiskUpToDate
	}
}

// do is world.call for an effect that cannot fail.
func (r *fakeDRBD) do(name string, effect func()) error {
	return r.world.call(name, func() error { effect(); return nil })
}

func read[T any](r *fakeDRBD, field *T) T {
	r.world.mu.Lock()
	defer r.world.mu.Unlock()
	return *field
}

func (r *fakeDRBD) Setup(context.Context, string) error        { return nil }
func (r *fakeDRBD) MayBeUp() bool                              { return true }
func (r *fakeDRBD) HasPermit() bool                            { return read(r, &r.permit) }
func (r *fakeDRBD) Grant() error                               { return r.do("grant", func() { r.permit = true }) }
func (r *fakeDRBD) Revoke() error                              { return r.do("revoke", func() { r.permit = false }) }
func (r *fakeDRBD) KillUsers(int) error                        { return r.world.call("kill", nil) }
func (r *fakeDRBD) Fence(context.Context, int) error           { return r.do("fence", r.down) }
func (r *fakeDRBD) Stop(context.Context, int) error            { return r.do("stop", r.down) }
func (r *fakeDRBD) Down(context.Context) error                 { return r.do("down", r.down) }
func (r *fakeDRBD) Forget()                                    {}
func (r *fakeDRBD) HasLink(l drbd.Link) bool                   { return read(r, &r.link) == l }
func (r *fakeDRBD) SplitBrain() bool                           { return false }
func (r *fakeDRBD) ClearSplitBrain()                           {}
func (r *fakeDRBD) SetResyncRate(context.Context, int64) error { return nil }
func (r *fakeDRBD) SkipInitialSync(context.Context) error      { return r.do("skip sync", r.synchronize) }
func (r *fakeDRBD) IsMounted(string) bool                      { return read(r, &r.mounted) }
func (r *fakeDRBD) HasMountPoint() bool                        { return read(r, &r.mounted) }
func (r *fakeDRBD) HasErrors() bool                            { return false }
func (r *fakeDRBD) AwaitPeer(context.Context, string) error    { return nil }

func (r *fakeDRBD) Status(context.Context) (s drbd.Status, _ error) {
	err := r.do("status", func() { s = r.status })
	return s, err
}

func (r *fakeDRBD) Resume(context.Context) error {
	return r.do("resume", func() { r.status.Suspended = !r.permit })
}

func (r *fakeDRBD) Promote(_ context.Context, force bool) error {
	return r.world.call(map[bool]string{false: "promote", true: "force"}[force], func() error {
		if r.status.Disk == "" || r.status.Disk != cluster.DiskUpToDate && !force {
			return errors.New("need access to UpToDate data")
		}
		r.status.Primary = true
		r.synchronize()
		return nil
	})
}

func (r *fakeDRBD) Demote(context.Context) error {
	return r.do("demote", func() { r.status.Primary = false })
}

func (r *fakeDRBD) Connect(_ context.Context, l drbd.Link) error {
	return r.do("connect", func() {
		r.link, r.status.Connection = l, cluster.ConnectionConnecting
		if !r.world.peerDown {
			r.status.Connection, r.status.PeerDisk = cluster.ConnectionConnected, r.peerDisk
		}
	})
}

func (r *fakeDRBD) Disconnect(context.Context) error {
	return r.do("disconnect", func() { r.disconnect(cluster.ConnectionStandAlone) })
}

func (r *fakeDRBD) StartVerify(_ context.Context, v drbd.Verification) error {
	return r.do("verify", func() { r.verification, r.status.ReadKiB = &v, v.ReadKiB+r.status.SizeBytes>>10 })
}

func (r *fakeDRBD) Verification() (drbd.Verification, bool) {
	v := read(r, &r.verification)
	return *cmp.Or(v, new(drbd.Verification)), v != nil
}

func (r *fakeDRBD) EndVerify() error { return r.do("end verify", func() { r.verification = nil }) }

func (r *fakeDRBD) Create(_ context.Context, s drbd.Storage, capacity, _ int64) (int64, error) {
	return capacity + metadataBytes, r.world.call("create", func() error {
		r.disk, r.storageBytes = cluster.DiskInconsistent, capacity+metadataBytes
		return errors.Join(r.erase(), os.WriteFile(s.Path, nil, 0o600))
	})
}

func (r *fakeDRBD) CheckStorage(s drbd.Storage) (int64, error) {
	err := r.world.call("check", func() error {
		_, err := os.Stat(s.Path)
		return err
	})
	return read(r, &r.storageBytes), err
}

func (r *fakeDRBD) Attach(context.Context, drbd.Storage, int64) error {
	return r.do("attach", func() {
		r.status.Disk, r.status.Connection = r.disk, cluster.ConnectionStandAlone
		r.status.SizeBytes = r.storageBytes - metadataBytes
	})
}

func (r *fakeDRBD) Extend(_ drbd.Storage, capacity int64) (int64, error) {
	return capacity + metadataBytes, r.do("extend", func() { r.storageBytes = capacity + metadataBytes })
}

func (r *fakeDRBD) Resize(_ context.Context, clean bool) error {
	return r.do(fmt.Sprint("resize clean=", clean), func() { r.status.SizeBytes = r.storageBytes - metadataBytes })
}

func (r *fakeDRBD) MakeFilesystem(context.Context, int64) error { return r.world.call("mkfs", r.erase) }

func (r *fakeDRBD) GrowFilesystem(_ context.Context, capacity int64) (int64, error) {
	return capacity, r.world.call("grow", nil)
}

func (r *fakeDRBD) Mount(context.Context, string) error {
	return r.world.call("mount", func() error {
		if !r.status.Primary {
			return errors.New("wrong medium type")
		}
		r.mounted = true
		return nil
	})
}

func (r *fakeDRBD) Unmount(context.Context) error {
	return r.do("unmount", func() { r.mounted = false })
}

func (r *fakeDRBD) OpenStore(*volume.Manager, string) (*volume.Manager, error) {
	store, _, err := volume.Open(r.filesystemDir())
	return store, err
}

// StartGuard makes the call "release" when a use of the file system has ended.
func (r *fakeDRBD) StartGuard(int) (stop func(), err error) {
	return func() { _ = r.world.call("release", nil) }, nil
}
