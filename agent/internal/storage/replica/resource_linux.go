// This file is the controller's interface to DRBD, which tests replace.

package replica

import (
	"context"

	"github.com/cluster/cluster/agent/internal/storage/drbd"
	"github.com/cluster/cluster/agent/volume"
)

// resource is all that a controller does with root privileges. See [drbd.Resource] for the methods.
type resource interface {
	resourceRole
	resourceLink
	resourceStorage
	resourceFilesystem
}

type resourceRole interface {
	Setup(ctx context.Context, owner string) error
	MayBeUp() bool
	Status(context.Context) (drbd.Status, error)
	HasPermit() bool
	Grant() error
	Revoke() error
	Resume(context.Context) error
	Promote(ctx context.Context, force bool) error
	Demote(context.Context) error
	KillUsers(supervisorPID int) error
	Fence(ctx context.Context, supervisorPID int) error
	Stop(ctx context.Context, supervisorPID int) error
	Down(context.Context) error
	Forget()
}

type resourceLink interface {
	Connect(context.Context, drbd.Link) error
	Disconnect(context.Context) error
	HasLink(drbd.Link) bool
	SplitBrain() bool
	ClearSplitBrain()
	SetResyncRate(ctx context.Context, bytesPerSecond int64) error
	SkipInitialSync(context.Context) error
	StartVerify(context.Context, drbd.Verification) error
	Verification() (drbd.Verification, bool)
	EndVerify() error
}

type resourceStorage interface {
	Create(ctx context.Context, s drbd.Storage, capacity, mirrored int64) (int64, error)
	CheckStorage(drbd.Storage) (int64, error)
	Attach(ctx context.Context, s drbd.Storage, resyncRate int64) error
	Extend(s drbd.Storage, capacity int64) (int64, error)
	Resize(ctx context.Context, clean bool) error
}

type resourceFilesystem interface {
	MakeFilesystem(ctx context.Context, capacity int64) error
	GrowFilesystem(ctx context.Context, capacity int64) (int64, error)
	Mount(ctx context.Context, dir string) error
	Unmount(context.Context) error
	IsMounted(dir string) bool
	HasMountPoint() bool
	HasErrors() bool
	AwaitPeer(ctx context.Context, dir string) error
	OpenStore(local *volume.Manager, dir string) (*volume.Manager, error)
	StartGuard(supervisorPID int) (stop func(), err error)
}

// kernelResource is the resource of a real host.
type kernelResource struct{ drbd.Resource }

func (kernelResource) Setup(ctx context.Context, owner string) error { return drbd.Setup(ctx, owner) }

func (kernelResource) CheckStorage(s drbd.Storage) (int64, error) { return s.Check() }

func (kernelResource) OpenStore(local *volume.Manager, dir string) (*volume.Manager, error) {
	return local.OpenMounted(dir)
}
