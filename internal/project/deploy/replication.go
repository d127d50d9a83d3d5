// This file plans and applies the replication settings of a project's volumes.

package deploy

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/internal/rollout/transient"
	"github.com/cluster/cluster/internal/storage/volumestatus"
	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/server/api"
)

// replicaPollInterval is the time between queries for a volume that is being created or converted.
const replicaPollInterval = 500 * time.Millisecond

// planReplication changes the settings that differ from the files. Only "replicas: 1" makes a volume
// local: a forgotten override file must not end its replication.
func (p *planner) planReplication(ctx context.Context) error {
	for i := range p.plan.Volumes {
		step := &p.plan.Volumes[i]
		v, stub := *p.bundle.Volumes[step.Name], p.volumes[step.Name]
		if v.Replication = p.replicationOf(&v); v.Replication == nil {
			declared := !v.External && v.Path == "" && !strings.HasSuffix(v.Name, "]")
			if declared && stub.Replication != nil && p.defaultClass().Name != cluster.ClassReplicated {
				p.warn(warning("volume %q stays replicated, although the files do not say so: "+
					"set x-cluster.replicas to 2, or to 1 to make it local", v.Name))
			}
			continue
		}
		have := currentReplication(stub, v.Replication)
		minSize := have.Size
		if have.Replicated() && stub.CapacityBytes > 0 { // a growth that no replica has made can be withdrawn
			minSize = volumestatus.ReachedCapacity(stub.Replication, stub.CapacityBytes)
		}
		if v.Replication.Replicated() && v.Replication.Size < minSize {
			p.warn(warning("volume %q is larger than x-cluster.size, and keeps its size: a replicated volume cannot shrink", v.Name))
		}
		if v.Replication.Replicated() && v.Replication.CrossDatacenter == nil && have.SpansDatacenters() {
			p.warn(warning("volume %q stays replicated across datacenters, although the files do not say so: "+
				"set x-cluster.cross_datacenter to true or false", v.Name))
		}
		step.Replication = project.ChangeReplication(have, *v.Replication, minSize)
		if step.Replication == nil && have.Replicated() && volumestatus.IsGrowing(stub.CapacityBytes, have.Size) {
			p.warn(notGrownWarning(v.Name))
		}
		if secondary := p.secondaries[step.Name]; step.Replication != nil && !secondary.IsZero() {
			step.Replication.To.PreferSecondary, step.Replication.SecondaryName = secondary, p.nodeName(ctx, secondary)
		}
	}
	return nil
}

// currentReplication returns the volume's settings. While its creation or conversion is unfinished, it
// counts as the opposite of what is wanted, so that the plan completes or cancels that.
func currentReplication(stub api.VolumeStub, want *project.Replication) project.Replication {
	r := stub.Replication
	if r == nil || stub.ReplicationSpec == nil {
		return project.Replication{}
	}
	if want.Replicated() && (stub.State == cluster.VolumePending || r.Conversion != "") {
		return project.Replication{Size: stub.RequestedCapacityMinBytes}
	}
	have := project.Replication{ReplicationSpec: *stub.ReplicationSpec, Size: stub.RequestedCapacityMinBytes}
	have.Replicas = 2
	return have
}

// isConverting reports whether the volume is pending although it may have data.
func isConverting(stub api.VolumeStub) bool {
	r := stub.Replication
	return stub.State == cluster.VolumePending && r != nil && (r.Conversion != "" || r.Formatted)
}

// addReplication makes the search for a node consider the replicated ones among the new volumes.
func (p *planner) addReplication(c *api.Colocation, volumes []string) {
	for _, name := range volumes {
		if r := p.replicationOf(p.bundle.Volumes[name]); r.Replicated() {
			if c.Replication == nil || len(r.Devices) > 0 {
				c.Replication = &r.ReplicationSpec
			}
			c.ReplicatedBytes += r.Size
		}
	}
}

// awaitReplicas waits for the volumes that are being created, converted or grown.
func (a *applier) awaitReplicas(ctx context.Context) error {
	for _, step := range a.plan.Volumes {
		var err error
		switch change := step.Replication; {
		case change == nil:
		case change.Converts():
			if err = a.awaitProvisioned(ctx, step.Name, &change.To.ReplicationSpec); err == nil {
				a.emit(StepDone{VolumeProvisioned, step.Name})
			}
		case change.To.Size > change.From.Size:
			err = a.awaitGrowth(ctx, step.Name)
		}
		if err != nil {
			return fmt.Errorf("wait for volume %q: %w", step.Name, err)
		}
	}
	return nil
}

// awaitGrowth only warns if the growth has to wait for a repair, which must not hold up the services.
func (a *applier) awaitGrowth(ctx context.Context, name string) error {
	for {
		view, _, err := a.client.Volume(ctx, a.volumeIDs[name], a.query())
		switch {
		case err != nil && transient.Is(err):
		case err != nil || view.Replication == nil || !volumestatus.IsGrowing(view.CapacityBytes, view.RequestedCapacityMinBytes):
			return err
		case !canGrow(view.Replication):
			a.warn(notGrownWarning(name))
			return nil
		}
		if !timeutil.Sleep(ctx, replicaPollInterval) {
			return context.Cause(ctx)
		}
	}
}

func canGrow(r *cluster.Replication) bool {
	_, condition := volumestatus.Summary(r)
	return condition == cluster.ConditionHealthy &&
		!slices.ContainsFunc(r.Replicas, func(replica cluster.Replica) bool { return replica.Status.Fault != "" })
}

func notGrownWarning(volume string) project.Problem {
	return warning("volume %q has not reached its new size yet: it grows once both replicas work and have the space; "+
		"see `cluster volume status`", volume)
}

func (a *applier) awaitProvisioned(ctx context.Context, name string, request *cluster.ReplicationSpec) error {
	for {
		view, _, err := a.client.Volume(ctx, a.volumeIDs[name], a.query())
		switch {
		case err != nil && transient.Is(err):
			a.warn(warning("cannot read volume %q, retrying: %v", name, err))
		case err != nil:
			return err
		case volumestatus.Provisioned(view.Volume):
			return volumestatus.CheckConverted(request, view.Volume)
		default:
			if err := a.checkReplicas(ctx, view.Volume); err != nil {
				return err
			}
		}
		if !timeutil.Sleep(ctx, replicaPollInterval) {
			return context.Cause(ctx)
		}
	}
}

// checkReplicas warns of what delays the volume, and returns a fault that waiting cannot fix.
func (a *applier) checkReplicas(ctx context.Context, v *cluster.Volume) error {
	r := v.Replication
	for _, replica := range r.Replicas {
		if r.Formatted && replica.NodeID != r.Primary {
			continue
		}
		fault := replica.Status.Fault
		if node, _, err := a.client.Node(ctx, replica.NodeID, api.Query{}); err == nil && !node.Alive() {
			fault = "it is down"
		} else if replica.Status.Permanent && r.Conversion == "" { // the leader cancels a conversion
			return cluster.Errorf(cluster.CodeRejected, "node %s: %s", a.nodeName(ctx, replica.NodeID), fault)
		}
		if fault != "" {
			a.warn(warning("volume %q waits for node %s: %s", v.Name, a.nodeName(ctx, replica.NodeID), fault))
		}
	}
	return nil
}
