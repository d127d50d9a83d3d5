// This file declares what the engine needs from a cluster.

package deploy

import (
	"context"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/files/filetree"
	"github.com/cluster/cluster/server/api"
)

// Client is the part of [api.Client] that the engine uses, with the same contracts. It must be safe
// for concurrent use.
type Client interface {
	Reader
	Writer
	Locker
}

// Locker has the requests that take, renew and release a lock.
type Locker interface {
	LockVariable(ctx context.Context, v *cluster.Variable) (*cluster.Variable, error)
	RenewVariableLock(ctx context.Context, v *cluster.Variable) error
	UnlockVariable(ctx context.Context, v *cluster.Variable) error
}

// Reader has the requests that change nothing.
type Reader interface {
	Jobs(ctx context.Context, q api.Query) ([]api.JobListStub, api.Meta, error)
	Job(ctx context.Context, id string, q api.Query) (*cluster.Job, api.Meta, error)
	JobVersions(ctx context.Context, id string, q api.Query) ([]*cluster.Job, api.Meta, error)
	JobSubmission(ctx context.Context, id string, version uint64, q api.Query) (*api.JobSubmission, api.Meta, error)
	JobAllocations(ctx context.Context, id string, all bool, q api.Query) ([]api.AllocListStub, api.Meta, error)
	JobEvaluations(ctx context.Context, id string, q api.Query) ([]*cluster.Evaluation, api.Meta, error)
	JobDeployments(ctx context.Context, id string, q api.Query) ([]*cluster.Deployment, api.Meta, error)
	JobDeployment(ctx context.Context, id string, q api.Query) (*cluster.Deployment, api.Meta, error)
	PlanJob(ctx context.Context, job *cluster.Job, diff bool) (*api.JobPlanResponse, error)
	JobFeatures(ctx context.Context, q api.Query) (api.JobFeatures, api.Meta, error)
	CheckRoutes(ctx context.Context, routes []api.DeclaredRoute, q api.Query) ([]api.RefusedRoute, error)
	ColocateJobsOnPair(ctx context.Context, jobs []*cluster.Job, c api.Colocation) (node, secondary cluster.ID, err error)

	Allocation(ctx context.Context, id cluster.ID, q api.Query) (*cluster.Allocation, api.Meta, error)
	AllocationChecks(ctx context.Context, id cluster.ID, q api.Query) (map[string]cluster.CheckStatus, error)
	FrozenTasks(ctx context.Context, alloc cluster.ID, q api.Query) ([]string, error)

	NamespaceUsage(ctx context.Context, name string, q api.Query) (*api.NamespaceUsage, api.Meta, error)
	AgentSelf(ctx context.Context) (*api.Agent, error)
	Nodes(ctx context.Context, q api.Query) ([]api.NodeListStub, api.Meta, error)
	Node(ctx context.Context, id cluster.ID, q api.Query) (*cluster.Node, api.Meta, error)

	Variable(ctx context.Context, path string, q api.Query) (*cluster.Variable, api.Meta, error)
	Volumes(ctx context.Context, q api.Query) ([]api.VolumeStub, api.Meta, error)
	AnonymousVolumes(ctx context.Context, q api.Query) ([]api.AnonymousVolume, api.Meta, error)
	StorageClasses(ctx context.Context, q api.Query) ([]api.StorageClass, api.Meta, error)
	Destinations(ctx context.Context) ([]api.Destination, error)
	BackupSettings(ctx context.Context, q api.Query) (api.BackupSettings, error)
	Volume(ctx context.Context, id cluster.ID, q api.Query) (*api.VolumeView, api.Meta, error)
	ImageList(ctx context.Context, q api.Query) ([]api.ImageListStub, api.Meta, error)
	ResolveImageWith(ctx context.Context, node cluster.ID, namespace, name string, auth *api.RegistryCredentials) (*api.ResolvedImage, error)
}

// Writer has the requests that change a project. Each needs a method in fencedClient.
type Writer interface {
	RegisterJob(ctx context.Context, job *cluster.Job, o api.RegisterOptions) (*api.JobRegisterResponse, error)
	DeregisterJob(ctx context.Context, id string, purge bool, q api.Query) (*api.JobDeregisterResponse, error)
	FailDeployment(ctx context.Context, id cluster.ID, q api.Query) (*api.DeploymentUpdateResponse, error)
	StopAllocation(ctx context.Context, id cluster.ID, q api.Query) (*api.AllocStopResponse, error)
	Restart(ctx context.Context, r api.Restart, a api.AllocListStub) error
	RestartAllocation(ctx context.Context, id cluster.ID, r cluster.AllocRestartRequest, q api.Query) error
	SignalAllocation(ctx context.Context, id cluster.ID, r cluster.AllocSignalRequest, q api.Query) error
	PutVariable(ctx context.Context, v *cluster.Variable, check *uint64) (*cluster.Variable, error)
	DeleteVariable(ctx context.Context, namespace, path string, check *uint64) error
	CreateVolume(ctx context.Context, v *cluster.Volume) (*api.VolumeResponse, error)
	RegisterVolume(ctx context.Context, v *cluster.Volume) (*api.VolumeResponse, error)
	RegisterShare(ctx context.Context, v *cluster.Volume, credentials *api.ShareCredentials) (*api.VolumeResponse, error)
	SetVolumePolicy(ctx context.Context, id cluster.ID, p *cluster.BackupPolicy) ([]string, error)
	DeleteVolume(ctx context.Context, id cluster.ID, force bool) error
	DeleteAnonymousVolume(ctx context.Context, namespace string, id cluster.ID) error
	DeleteImage(ctx context.Context, namespace, name string, force bool) error
}

// UploadFence keeps an upload from changing a volume after its run has lost the project's lock. It is zero
// outside of a deployment.
type UploadFence struct {
	Lock api.HeldLock // for the servers to check
	// Renew is called once the files are sent, because servers up to 0.4.0 ignore Lock. If it fails, the
	// volume must stay unchanged.
	Renew func() error
}

// Uploader sends local files to the cluster. An upload that is interrupted must have no effect.
type Uploader interface {
	// CopyToVolume copies files over the content of a volume.
	CopyToVolume(ctx context.Context, v *cluster.Volume, files []filetree.Source, fence UploadFence) error
	// FillVolume is like CopyToVolume, and replaces the content of an unused volume with an exact copy.
	FillVolume(ctx context.Context, v *cluster.Volume, source filetree.Source, fence UploadFence) error
	// PatchVolume is like FillVolume for some files. It needs a node that supports ListVolume.
	PatchVolume(ctx context.Context, v *cluster.Volume, source filetree.Source, p filetree.Patch, fence UploadFence) error
	// ListVolume returns a volume's files, or the named ones with their digests. The error is
	// errors.ErrUnsupported for a node or server up to 0.3.0.
	ListVolume(ctx context.Context, v *cluster.Volume, names []filetree.Name) ([]filetree.File, error)
	// PushFiles stores the files as an image in the project's namespace.
	PushFiles(ctx context.Context, image string, files []filetree.Source) error
}

// Builder builds images.
type Builder interface {
	// Build builds the image of a service and those that it is based on, by default for the node's
	// architecture. It pushes each under a tag that names its content. It returns those references by
	// ImageSource.Name, also for the images that it completed before an error.
	Build(ctx context.Context, service string, node cluster.ID) (map[string]string, error)
}
