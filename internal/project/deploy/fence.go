// This file keeps a run that has lost the project's lock from writing.

package deploy

import (
	"context"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// fencedClient renews the lock before each write. Periodic renewals would not stop a process that
// resumes after it was suspended or disconnected for longer than the TTL.
//
// It does not embed Writer, so a new write does not compile until it is fenced. Locker serves the
// locks that are taken inside this one, which must be released even after this one is lost.
type fencedClient struct {
	Reader
	Locker
	writer Writer
	lock   *projectLock
}

func newFencedClient(c Client, lock *projectLock) Client { return fencedClient{c, c, c, lock} }

func (c fencedClient) RegisterJob(ctx context.Context, job *cluster.Job, o api.RegisterOptions) (*api.JobRegisterResponse, error) {
	if err := c.lock.renew(ctx); err != nil {
		return nil, err
	}
	return c.writer.RegisterJob(ctx, job, o)
}

func (c fencedClient) DeregisterJob(ctx context.Context, id string, purge bool, q api.Query) (*api.JobDeregisterResponse, error) {
	if err := c.lock.renew(ctx); err != nil {
		return nil, err
	}
	return c.writer.DeregisterJob(ctx, id, purge, q)
}

func (c fencedClient) FailDeployment(ctx context.Context, id cluster.ID, q api.Query) (*api.DeploymentUpdateResponse, error) {
	if err := c.lock.renew(ctx); err != nil {
		return nil, err
	}
	return c.writer.FailDeployment(ctx, id, q)
}

func (c fencedClient) StopAllocation(ctx context.Context, id cluster.ID, q api.Query) (*api.AllocStopResponse, error) {
	if err := c.lock.renew(ctx); err != nil {
		return nil, err
	}
	return c.writer.StopAllocation(ctx, id, q)
}

func (c fencedClient) Restart(ctx context.Context, r api.Restart, a api.AllocListStub) error {
	if err := c.lock.renew(ctx); err != nil {
		return err
	}
	return c.writer.Restart(ctx, r, a)
}

func (c fencedClient) RestartAllocation(ctx context.Context, id cluster.ID, r cluster.AllocRestartRequest,
	q api.Query) error {
	if err := c.lock.renew(ctx); err != nil {
		return err
	}
	return c.writer.RestartAllocation(ctx, id, r, q)
}

func (c fencedClient) SignalAllocation(ctx context.Context, id cluster.ID, r cluster.AllocSignalRequest,
	q api.Query) error {
	if err := c.lock.renew(ctx); err != nil {
		return err
	}
	return c.writer.SignalAllocation(ctx, id, r, q)
}

func (c fencedClient) PutVariable(ctx context.Context, v *cluster.Variable, check *uint64) (*cluster.Variable, error) {
	if err := c.lock.renew(ctx); err != nil {
		return nil, err
	}
	return c.writer.PutVariable(ctx, v, check)
}

func (c fencedClient) DeleteVariable(ctx context.Context, namespace, path string, check *uint64) error {
	if err := c.lock.renew(ctx); err != nil {
		return err
	}
	return c.writer.DeleteVariable(ctx, namespace, path, check)
}

func (c fencedClient) CreateVolume(ctx context.Context, v *cluster.Volume) (*api.VolumeResponse, error) {
	if err := c.lock.renew(ctx); err != nil {
		return nil, err
	}
	return c.writer.CreateVolume(ctx, v)
}

func (c fencedClient) RegisterVolume(ctx context.Context, v *cluster.Volume) (*api.VolumeResponse, error) {
	if err := c.lock.renew(ctx); err != nil {
		return nil, err
	}
	return c.writer.RegisterVolume(ctx, v)
}

func (c fencedClient) RegisterShare(ctx context.Context, v *cluster.Volume, credentials *api.ShareCredentials) (*api.VolumeResponse, error) {
	if err := c.lock.renew(ctx); err != nil {
		return nil, err
	}
	return c.writer.RegisterShare(ctx, v, credentials)
}

func (c fencedClient) DeleteVolume(ctx context.Context, id cluster.ID, force bool) error {
	if err := c.lock.renew(ctx); err != nil {
		return err
	}
	return c.writer.DeleteVolume(ctx, id, force)
}

func (c fencedClient) DeleteAnonymousVolume(ctx context.Context, namespace string, id cluster.ID) error {
	if err := c.lock.renew(ctx); err != nil {
		return err
	}
	return c.writer.DeleteAnonymousVolume(ctx, namespace, id)
}

func (c fencedClient) DeleteImage(ctx context.Context, namespace, name string, force bool) error {
	if err := c.lock.renew(ctx); err != nil {
		return err
	}
	return c.writer.DeleteImage(ctx, namespace, name, force)
}

func (c fencedClient) SetVolumePolicy(ctx context.Context, id cluster.ID, p *cluster.BackupPolicy) ([]string, error) {
	if err := c.lock.renew(ctx); err != nil {
		return nil, err
	}
	return c.writer.SetVolumePolicy(ctx, id, p)
}
