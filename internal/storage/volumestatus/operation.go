// Package volumestatus derives and describes the state of local, replicated and shared volumes, for the
// servers, the CLI, the deployment engine and the web UI.
package volumestatus

import "github.com/cluster/cluster/cluster"

// Activity is an operation that creates, relocates or deletes a volume's data. It completes "it is".
type Activity string

// Activities.
const (
	Idle          Activity = ""
	Creating      Activity = "being created"
	Converting    Activity = "being converted"
	MovingToNode  Activity = "being moved to another node"
	MovingToClass Activity = "being moved to another class"
	Deleting      Activity = "being deleted"
)

// Operation returns the volume's operation in progress. The removal of the copy that a move has left
// does not count, and neither does the maintenance of replicas. Deleting is reliable only for a stored
// record: the API also reports a volume as unavailable while its node is down.
func Operation(v *cluster.Volume) Activity {
	switch r := v.Replication; {
	case v.ClassMove.Active():
		return MovingToClass
	case r != nil && r.Conversion != "":
		return Converting
	case v.Move != nil, r != nil && !r.MoveTo.IsZero():
		return MovingToNode
	case v.State == cluster.VolumeUnavailable:
		return Deleting
	case v.State == cluster.VolumePending:
		return Creating
	}
	return Idle
}
