// This file keeps a run that has lost the project's lock from writing.

package deploy

import (
	"context"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// fencedClient renews the lock before each write. Periodic renewals would not stop a process that
// resumes after it was suspended or disconnected for longer than the TTL.
type fencedClient struct {
	Client
	lock *projectLock
}

func (c fencedClient) RegisterJob(ctx context.Context, job *cluster.Job, o api.RegisterOptions) (*api.JobRegisterResponse, error) {
	if err := c.lock.renew(ctx); err != nil {
		return nil, err
	}
	return c.Client.RegisterJob(ctx, job, o)
}

func (c fencedClient) DeregisterJob(ctx context.Context, id string, purge bool, q api.Query) (*api.JobDeregisterResponse, error) {
	if err := c.lock.renew(ctx); err != nil {
		return nil, err
	}
	return c.Client.DeregisterJob(ctx, id, purge, q)
}

func (c fencedClient) PutVariable(ctx context.Context, v *cluster.Variable, check *uint64) (*cluster.Variable, error) {
	if err := c.lock.renew(ctx); err != nil {
		return nil, err
	}
	return c.Client.PutVariable(ctx, v, check)
}

func (c fencedClient) DeleteVariable(ctx context.Context, namespace, path string, check *uint64) error {
	if err := c.lock.renew(ctx); err != nil {
		return err
	}
	return c.Client.DeleteVariable(ctx, namespace, path, check)
}

func (c fencedClient) CreateVolume(ctx context.Context, v *cluster.Volume) (*api.VolumeResponse, error) {
	if err := c.lock.renew(ctx); err != nil {
		return nil, err
	}
	return c.Client.CreateVolume(ctx, v)
}

func (c fencedClient) RegisterVolume(ctx context.Context, v *cluster.Volume) (*api.VolumeResponse, error) {
	if err := c.lock.renew(ctx); err != nil {
		return nil, err
	}
	return c.Client.RegisterVolume(ctx, v)
}

func (c fencedClient) RegisterShare(ctx context.Context, v *cluster.Volume, credentials *api.ShareCredentials) (*api.VolumeResponse, error) {
	if err := c.lock.renew(ctx); err != nil {
		return nil, err
	}
	return c.Client.RegisterShare(ctx, v, credentials)
}

func (c fencedClient) DeleteVolume(ctx context.Context, id cluster.ID, force bool) error {
	if err := c.lock.renew(ctx); err != nil {
		return err
	}
	return c.Client.DeleteVolume(ctx, id, force)
}

func (c fencedClient) DeleteAnonymousVolume(ctx context.Context, namespace string, id cluster.ID) error {
	if err := c.lock.renew(ctx); err != nil {
		return err
	}
	return c.Client.DeleteAnonymousVolume(ctx, namespace, id)
}

func (c fencedClient) DeleteImage(ctx context.Context, namespace, name string, force bool) error {
	if err := c.lock.renew(ctx); err != nil {
		return err
	}
	return c.Client.DeleteImage(ctx, namespace, name, force)
}

func (c fencedClient) SetVolumePolicy(ctx context.Context, id cluster.ID, p *cluster.BackupPolicy) ([]string, error) {
	if err := c.lock.renew(ctx); err != nil {
		return nil, err
	}
	return c.Client.SetVolumePolicy(ctx, id, p)
}
