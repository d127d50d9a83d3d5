// This file implements `cluster volume move -class` and -cancel.

package volumecmd

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/cli/resolve"
	"github.com/cluster/cluster/cmd/internal/cli/specfile"
	"github.com/cluster/cluster/cmd/internal/transfer"
	"github.com/cluster/cluster/internal/storage/volumestatus"
	"github.com/cluster/cluster/server/api"
)

// moveTarget is where a volume is to move.
type moveTarget struct {
	class    string
	node     cluster.ID // zero for any
	capacity int64      // of a volume that becomes replicated
}

// moveStep is one request of a move between classes. The servers convert a replicated volume only from
// and to a local one.
type moveStep string

const (
	stepUnreplicate moveStep = "convert to a local volume"
	stepUnshare     moveStep = "copy to a local volume"
	stepChangeNode  moveStep = "move to the other node"
	stepReplicate   moveStep = "convert to a replicated volume"
	stepShare       moveStep = "copy to the share"
)

func isBuiltInClass(class string) bool {
	return class == cluster.ClassLocal || class == cluster.ClassReplicated
}

// planMove returns the steps that remain, so an interrupted command can be run again.
func planMove(v *cluster.Volume, to moveTarget) (steps []moveStep, _ error) {
	replicates := to.class == cluster.ClassReplicated
	switch {
	case v.ClassMove.Active() && v.ClassMove.Class != to.class && (!replicates || v.ClassMove.Class != cluster.ClassLocal):
		return nil, fmt.Errorf("it is moving to class %s: wait until that is done, or cancel it with -cancel", v.ClassMove.Class)
	case !isBuiltInClass(to.class) && !to.node.IsZero():
		return nil, errors.New("a shared volume is not on a node: omit -to")
	case !replicates && to.capacity > 0:
		return nil, errors.New("-capacity applies only to the class replicated: omit it")
	case replicates && v.Replication == nil && to.capacity == 0:
		return nil, errors.New("a replicated volume has a fixed size: specify it with -capacity")
	}
	if v.Replication != nil && !replicates {
		steps = append(steps, stepUnreplicate)
	}
	if v.Share != nil && isBuiltInClass(to.class) {
		steps = append(steps, stepUnshare)
	} else if !to.node.IsZero() && to.node != v.Holder() {
		steps = append(steps, stepChangeNode)
	}
	if replicates && (v.Replication == nil || v.Replication.Conversion != "" || to.capacity > 0) {
		steps = append(steps, stepReplicate)
	}
	if !isBuiltInClass(to.class) && v.StorageClass() != to.class {
		steps = append(steps, stepShare)
	}
	return steps, nil
}

// readMoveTarget checks the class, which the servers do not see before the last step.
func readMoveTarget(c *cli.Context, client *api.Client, v *cluster.Volume) (to moveTarget, err error) {
	if to.class = c.String("class"); !isBuiltInClass(to.class) {
		classes, _, err := client.StorageClasses(c.Ctx(), api.Query{Namespace: v.Namespace})
		if err != nil {
			return to, err
		}
		if !slices.ContainsFunc(classes, func(class api.StorageClass) bool { return class.Name == to.class }) {
			return to, cluster.Errorf(cluster.CodeNotFound, "storage class %q not found: `cluster storage class list` shows the classes", cli.TruncateInput(to.class))
		}
	}
	if c.String("to") != "" {
		if to.node, err = resolve.NodeID(c, client, c.String("to")); err != nil {
			return to, err
		}
	}
	if c.IsSet("capacity") {
		to.capacity, err = parseSize(c.String("capacity"))
	}
	return to, err
}

func moveToClass(c *cli.Context, client *api.Client, v *cluster.Volume) error {
	to, err := readMoveTarget(c, client, v)
	var steps []moveStep
	if err == nil {
		steps, err = planMove(v, to)
	}
	if err == nil && len(steps) > 1 && c.Bool("detach") {
		err = errors.New("the move has several steps, which this command must start: omit -detach, or move it to the class local first")
	}
	if err != nil {
		return fmt.Errorf("move volume %q: %w", v.Name, err)
	}
	before := v
	for i, step := range steps {
		if len(steps) > 1 && !c.WantsStructured() {
			c.Out.Line("Step %d of %d: %s", i+1, len(steps), step)
		}
		next, err := runMoveStep(c, client, v, to, step)
		if err != nil {
			if i > 0 {
				c.Out.Warn("volume %q is now %s, in class local: run the command again to continue, or move it back", v.Name, placeOf(c, client, v))
			} else if len(steps) > 1 && c.Ctx().Err() != nil {
				c.Out.Warn("the later steps do not start by themselves: run the command again")
			}
			return err
		}
		v = next
	}
	if before.StorageClass() == "" && v.StorageClass() != "" {
		c.Out.Warn("the files in %s were copied, and are not deleted", before.Share)
	}
	return printOutcome(c, v, "Volume %q is in class %s, %s", v.Name, to.class, placeOf(c, client, v))
}

// runMoveStep returns the volume after the step, or with -detach at its start.
func runMoveStep(c *cli.Context, client *api.Client, v *cluster.Volume, to moveTarget, step moveStep) (*cluster.Volume, error) {
	switch step {
	case stepUnreplicate:
		return convertVolume(c, client, v, 1, 0)
	case stepUnshare:
		return copyToClass(c, client, v, cluster.ClassLocal, to.node)
	case stepChangeNode:
		return moveToNode(c, client, v, to.node)
	case stepReplicate:
		return convertVolume(c, client, v, 2, to.capacity)
	}
	return copyToClass(c, client, v, to.class, cluster.ID{})
}

// convertVolume makes a local volume replicated, or the reverse. A capacity of 0 keeps the volume's.
func convertVolume(c *cli.Context, client *api.Client, v *cluster.Volume, replicas int, capacity int64) (*cluster.Volume, error) {
	spec := &cluster.ReplicationSpec{Replicas: replicas}
	// With its ID, the request would replace all the volume's settings.
	resp, err := client.CreateVolume(c.Ctx(), &cluster.Volume{Namespace: v.Namespace, Name: v.Name, NodeID: v.NodeID,
		ReplicationSpec: spec, RequestedCapacityMinBytes: capacity})
	if err != nil {
		resp, err = recoverResponse(c, client, v, err, func(now *cluster.Volume) bool {
			const converting = volumestatus.Converting
			return now.StorageClass() != v.StorageClass() ||
				(volumestatus.Operation(now) == converting) != (volumestatus.Operation(v) == converting)
		})
	}
	if err != nil {
		return nil, err
	}
	specfile.PrintWarnings(c, resp.Warnings)
	return awaitReplicatedCreate(c, client, spec, resp.Volume)
}

// moveWarnings say what a move to a type of share can lose.
var moveWarnings = map[cluster.ShareType]string{
	cluster.ShareSMB: "SMB does not store the owners and modes of files, so they are lost",
	cluster.ShareNFS: "if the export squashes users, their files get its anonymous user as their owner: the node logs a warning in that case",
}

func copyToClass(c *cli.Context, client *api.Client, v *cluster.Volume, class string, node cluster.ID) (*cluster.Volume, error) {
	resp, err := client.MoveVolumeToClass(c.Ctx(), v.ID, class, node)
	if err != nil {
		resp, err = recoverResponse(c, client, v, err, func(now *cluster.Volume) bool {
			return now.StorageClass() == class || now.ClassMove.Active() && now.ClassMove.Class == class
		})
	}
	if err != nil {
		return nil, err
	}
	if old := v.ClassMove; old != nil && !old.Active() && old.Fault != "" {
		c.Out.Warn("the unused directory %s in class %s could not be removed, and stays: remove it on the file server", old.Directory, old.Class)
	}
	if move := resp.Volume.ClassMove; move.Active() && move.Share != nil && moveWarnings[move.Share.Type] != "" {
		c.Out.Warn("%s", moveWarnings[move.Share.Type])
	}
	specfile.PrintWarnings(c, resp.Warnings)
	if v, err = followClassMove(c, client, resp.Volume); err != nil || c.Bool("detach") {
		return v, err
	}
	if v.StorageClass() != class {
		return nil, fmt.Errorf("move volume %q: the move was canceled, so the volume stays %s: %s",
			v.Name, placeOf(c, client, v), cmp.Or(v.ConversionFailure, "another request has canceled it"))
	}
	return v, nil
}

// followClassMove waits until a move is done or canceled, and its unused copy is removed or cannot be.
func followClassMove(c *cli.Context, client *api.Client, v *cluster.Volume) (*cluster.Volume, error) {
	return followVolume(c, client, v, func(v *cluster.Volume) (status transfer.OperationStatus, _ error) {
		move := v.ClassMove
		if move == nil {
			return transfer.OperationStatus{Done: true}, nil
		}
		fault := move.Fault
		if isNodeDown(c, client, v.NodeID) {
			fault = "node " + resolve.NodeName(c, client, v.NodeID) + " is down"
		}
		if move.Active() {
			copied, _ := client.VolumeProgress(c.Ctx(), v.ID) // only for display
			status = moveStatus(v, copied, fault)
			status.Phase = fmt.Sprintf("volume %q is %s", v.Name, volumestatus.Move(move))
		} else if fault != "" {
			const warning = "the unused directory %s in class %s is not removed yet, which is retried: %s"
			status.Done, status.Warnings = true, []string{fmt.Sprintf(warning, move.Directory, move.Class, fault)}
		}
		return status, nil
	})
}

// volumeCommand returns a command line that names the volume.
func volumeCommand(verb string, v *cluster.Volume) string {
	if v.Namespace != cluster.DefaultNamespace {
		verb += " -namespace " + v.Namespace
	}
	return "cluster volume " + verb + " " + cli.ShellQuote(v.Name)
}

// cancelMove cancels a move to another class or node, or a conversion.
func cancelMove(c *cli.Context, client *api.Client, v *cluster.Volume) (err error) {
	var resp *api.VolumeResponse
	switch volumestatus.Operation(v) {
	case volumestatus.MovingToClass:
		if resp, err = client.CancelClassMove(c.Ctx(), v.ID); err != nil {
			resp, err = recoverResponse(c, client, v, err, func(now *cluster.Volume) bool { return !now.ClassMove.Active() })
		}
		if err != nil {
			return err
		}
		if resp.Volume.StorageClass() != v.StorageClass() {
			return fmt.Errorf("cancel move of volume %q: the move had finished, so it is in class %s", v.Name, resp.Volume.StorageClass())
		}
		v, err = followClassMove(c, client, resp.Volume)
	case volumestatus.Converting:
		replicas := 1
		if v.Replication.Conversion == cluster.ConvertToLocal {
			replicas = 2
		}
		v, err = convertVolume(c, client, v, replicas, 0)
	case volumestatus.MovingToNode:
		v, err = moveToNode(c, client, v, v.Holder())
	default:
		return printOutcome(c, v, "Volume %q is not being moved: it is %s", v.Name, placeOf(c, client, v))
	}
	if err != nil {
		return err
	}
	return printOutcome(c, v, "Canceled the move: volume %q stays %s", v.Name, placeOf(c, client, v))
}
