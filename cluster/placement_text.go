// This file produces the texts of placement reasons.

package cluster

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"
)

// Fragments of the keys of placement reasons. Releases up to 0.3.0 parse them, so they are fixed.
const (
	reasonMissingDrivers = "missing drivers"
	reasonOption         = "option "
	reasonMissingNetwork = "missing host network "
	reasonMissingAddress = "missing host IP "
	reasonVolume         = "host volume "
	reasonMissingVolume  = "missing host volume "
	reasonVolumeInUse    = "one instance at a time may have host volume "
	reasonVolumeDeleted  = ", which held data before"
	reasonHolderSuffix   = " has it"
	reasonVolumePending  = " is not made yet: create it again to go on"
	reasonVolumeOnNode   = " is on node "
	reasonVolumeBound    = " that the instance used before is on node "
	reasonNodeStatus     = ", which is "
	reasonPortInUse      = "network: reserved port collision "
	reasonNoDynamicPort  = "network: no free dynamic port"
)

// keyClauses follow the name of a node in a key.
var keyClauses = map[Unavailability]string{
	"":                    "",
	UnavailableDraining:   ", which is being drained",
	UnavailableIneligible: ", which takes nothing new",
	UnavailableRemoved:    ", which is gone",
	UnavailableVolumeGone: ", which no longer offers it",
	UnavailableDiskFailed: ", where a disk has failed or is missing",
}

func (u Unavailability) keyClause() string {
	if clause, ok := keyClauses[u]; ok {
		return clause
	}
	return reasonNodeStatus + string(u)
}

// clause returns the text to display after the name of the node.
func (u Unavailability) clause() string {
	switch u {
	case UnavailableDraining, UnavailableIneligible:
		return ", which is " + string(u)
	case UnavailableRemoved:
		return ", which was removed"
	}
	return u.keyClause()
}

// Key returns the text under which [AllocMetric] counts the reason, or "" if r is nil.
func (r *PlacementReason) Key() string {
	if r == nil {
		return ""
	}
	switch r.Code {
	case PlacementDistinctHosts:
		return OperandDistinctHosts
	case PlacementDriverMissing:
		return reasonMissingDrivers
	case PlacementOption:
		return fmt.Sprintf("%s%s of task %q: %s; %s", reasonOption, r.Option, r.Task, r.Detail, r.Remedy)
	case PlacementHostAccess:
		return r.Detail + "; " + r.Remedy
	case PlacementNoBridge:
		return NoNetworks
	case PlacementNoHostNetwork:
		return NoHostNetwork(r.Network)
	case PlacementNoHostIP:
		return reasonMissingAddress + r.Address
	case PlacementVolumeMissing:
		return NoVolume(r.Volume)
	case PlacementVolumeDeleted:
		return DeletedVolume(r.Volume)
	case PlacementVolumePending:
		return UnmadeVolume(r.Volume)
	case PlacementVolumeInUse:
		return TakenVolume(r.Volume, r.Holder)
	case PlacementVolumeElsewhere, PlacementVolumeClaimed:
		return AwaitedVolume(r.Volume, r.Node, r.NodeState.keyClause(), r.Code == PlacementVolumeClaimed)
	case PlacementPortInUse:
		return reasonPortInUse + r.PortLabel + "=" + strconv.Itoa(r.Port)
	case PlacementNoDynamicPort:
		return reasonNoDynamicPort
	}
	return r.Detail
}

// Text describes the reason for display, without its remedy.
func (r PlacementReason) Text() string {
	switch r.Code {
	case PlacementOption:
		return fmt.Sprintf("option %s of task %q: %s", r.Option, r.Task, r.Detail)
	case PlacementHostAccess:
		return r.Detail
	case PlacementNoBridge:
		return "bridge networking is not supported"
	case PlacementVolumePending:
		return fmt.Sprintf("host volume %q is still pending: create it again to finish", r.Volume)
	case PlacementVolumeInUse:
		holder := when(r.Holder != "", " and is in use by "+r.Holder)
		return fmt.Sprintf("host volume %q allows one allocation at a time%s", r.Volume, holder)
	case PlacementVolumeElsewhere:
		return fmt.Sprintf("host volume %q is on node %s%s", r.Volume, r.Node, r.NodeState.clause())
	case PlacementVolumeClaimed:
		return fmt.Sprintf("host volume %q, which the allocation used before, is on node %s%s",
			r.Volume, r.Node, r.NodeState.clause())
	}
	return r.Key()
}

// Advice returns the remedy for a job in the namespace, or "".
func (r PlacementReason) Advice(namespace string) string {
	if r.Code == PlacementDriverMissing {
		return "`cluster node status -verbose NODE` shows why each driver is unavailable"
	}
	return cmp.Or(r.Remedy, r.volumeAdvice(namespace), r.networkAdvice())
}

func (r PlacementReason) networkAdvice() string {
	switch r.Code {
	case PlacementNoBridge:
		return "bridge networking requires Linux and an up-to-date agent that runs as root"
	case PlacementNoHostIP:
		return "set the port's host_ip to an address of a node, or remove it to publish on all addresses"
	case PlacementNoHostNetwork:
		return fmt.Sprintf(`add it to a node's configuration: client { host_network %q { interface = "…" } }`, r.Network)
	}
	return ""
}

func (r PlacementReason) volumeAdvice(namespace string) string {
	switch r.Code {
	case PlacementVolumeInUse:
		if r.Holder == "" {
			return "another allocation of the group is using it: set count = 1, or per_alloc = true for one volume per allocation"
		}
		return fmt.Sprintf("it starts automatically once %s has stopped: stop that allocation, or give this group "+
			"its own volume; set read_only = true if the group only reads", r.Holder)
	case PlacementVolumeElsewhere, PlacementVolumeClaimed:
		return r.volumeNodeAdvice()
	case PlacementVolumeMissing, PlacementVolumeDeleted:
		args := shellVolumeName(r.Volume) + when(namespace != "" && namespace != DefaultNamespace, " -namespace "+namespace)
		restore := fmt.Sprintf("restore a backup with `cluster volume restore %s BACKUP`", args)
		if r.Code == PlacementVolumeDeleted {
			return restore
		}
		return fmt.Sprintf("if it is new, create it with `cluster volume create -name %s`, or add it to a node's "+
			`configuration: client { host_volume %q { path = "/srv/…" } }; if it was lost, %s`, args, r.Volume, restore)
	}
	return ""
}

// volumeNodeAdvice returns the remedy for a volume on another node.
func (r PlacementReason) volumeNodeAdvice() string {
	const waiting = "it is waiting for that node"
	switch claimed := r.Code == PlacementVolumeClaimed; {
	case r.NodeState == UnavailableDiskFailed:
		return fmt.Sprintf("it is waiting for that disk: `cluster node status %s` shows the failure", r.Node)
	case r.NodeState == UnavailableIneligible:
		return fmt.Sprintf(waiting+": make the node eligible with `cluster node eligibility -enable %s`", r.Node)
	case r.NodeState == UnavailableUnreachable:
		return waiting + ": it does not respond to gossip; if that lasts, check that the host is up and its gossip port is open"
	case claimed && r.NodeState == UnavailableDraining:
		return fmt.Sprintf("it stays there until the drain deadline, then waits for the node: "+
			"`cluster volume move %s -to NODE` moves it to another node, and `cluster node drain -enable -force %s` stops it now",
			shellVolumeName(r.Volume), r.Node)
	case claimed:
		return waiting + " and never starts with different data; if the node is lost, restore a backup " +
			"(`cluster volume restore -h`), or see `cluster volume claim delete -h` for a host_volume in the node's configuration"
	case r.NodeState == "":
		return ""
	case r.NodeState == UnavailableDraining:
		return fmt.Sprintf(waiting+": cancel the drain with `cluster node drain -disable %s`, "+
			"or end a maintenance with `cluster node maintain -end %[1]s`", r.Node)
	case r.NodeState == UnavailableRemoved:
		return "that node was removed from the cluster: restore a backup (`cluster volume restore -h`)"
	}
	return fmt.Sprintf(waiting+": `cluster node status %s` shows since when; check that the host is up and reachable", r.Node)
}

// shellVolumeName converts a volume name to a shell argument, quoting brackets.
func shellVolumeName(name string) string {
	if strings.ContainsAny(name, "[]") {
		return "'" + name + "'"
	}
	return name
}
