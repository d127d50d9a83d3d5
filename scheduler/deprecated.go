package scheduler

import (
	"iter"
	"time"

	"github.com/cluster/cluster/cluster"
)

// GoesBack is the former name of [AutoRevertVersion].
//
// Deprecated: Use [AutoRevertVersion].
func GoesBack(d *cluster.Deployment, versions []*cluster.Job, deployments []*cluster.Deployment, same func(a, b *cluster.Job) bool, now time.Time) (*cluster.Job, string) {
	return AutoRevertVersion(d, versions, deployments, same, now)
}

// BackTo is the former name of [PendingRevertVersion].
//
// Deprecated: Use [PendingRevertVersion].
func BackTo(d *cluster.Deployment, versions []*cluster.Job) *cluster.Job {
	return PendingRevertVersion(d, versions)
}

// Returning is the former name of [RollbackVersion].
//
// Deprecated: Use [RollbackVersion].
func Returning(versions []*cluster.Job, deployments []*cluster.Deployment) *cluster.Job {
	return RollbackVersion(versions, deployments)
}

// Home is the former name of [PlaceVolume].
//
// Deprecated: Use [PlaceVolume].
func Home(v *cluster.Volume, nodes []*cluster.Node, volumes []*cluster.Volume) (*cluster.Node, error) {
	return PlaceVolume(v, nodes, volumes)
}

// Lack is the former name of [Infeasible].
//
// Deprecated: Use [Infeasible].
func Lack(a *cluster.Allocation, n *cluster.Node) string {
	return Infeasible(a, n)
}

// Look is the former name of [DryRun].
//
// Deprecated: Use [DryRun].
func Look(in Input) Preview {
	return DryRun(in)
}

// Brake is the former name of [Throttle].
//
// Deprecated: Use [Throttle].
func Brake(eval *cluster.Evaluation, evals iter.Seq[*cluster.Evaluation], instances func() int, now time.Time) (at time.Time, why string) {
	return Throttle(eval, evals, instances, now)
}

// Judge is the former name of [ValidateHealthUpdate].
//
// Deprecated: Use [ValidateHealthUpdate].
func Judge(d *cluster.Deployment, allocs []*cluster.Allocation, healthy, unhealthy []cluster.ID) error {
	return ValidateHealthUpdate(d, allocs, healthy, unhealthy)
}

// AwaitsRoom is the former name of [WaitsForCapacity].
//
// Deprecated: Use [WaitsForCapacity].
func AwaitsRoom(blocked *cluster.Evaluation) bool {
	return WaitsForCapacity(blocked)
}

// Empty is the former name of [Input.SimulateDrain].
//
// Deprecated: Use [Input.SimulateDrain].
func (in *Input) Empty(id cluster.ID) {
	in.SimulateDrain(id)
}

// ImageHomes is the former name of [ImageCandidates].
//
// Deprecated: Use [ImageCandidates].
func ImageHomes(image *cluster.PushedImage, nodes []*cluster.Node) []*cluster.Node {
	return ImageCandidates(image, nodes)
}

// MostMoves is the former name of [MaxMoves].
//
// Deprecated: Use [MaxMoves].
const MostMoves = MaxMoves
