// This file parses the output of `drbdsetup events2 --now --statistics`.

package drbd

import (
	"errors"
	"strconv"
	"strings"

	"github.com/cluster/cluster/cluster"
)

// Status is the state of a resource. It is zero if the resource is down.
type Status struct {
	cluster.DRBDState
	Activity       Activity
	Minor          int
	SizeBytes      int64
	OutOfSyncBytes int64
	DiskBusy       bool  // the local disk has requests in flight
	DiskProgress   int64 // changes when the local disk completes a read or write
	ReadKiB        int64 // read from the local disk since it was attached
}

// Activity is what a connection does besides replicating writes.
type Activity int

// Activities.
const (
	Idle Activity = iota
	Resyncing
	Verifying
)

// InSync reports whether the replicas are connected, and both UpToDate.
func (s Status) InSync() bool {
	return s.Disk == cluster.DiskUpToDate && s.PeerDisk == cluster.DiskUpToDate && s.Activity != Resyncing
}

// parseStatus returns the resources by name. Truncated output is an error, because a missing resource
// counts as down.
func parseStatus(output string) (map[string]Status, error) {
	resources := map[string]map[string]string{}
	for line := range strings.Lines(output) {
		words := strings.Fields(line)
		if len(words) < 2 || words[0] != "exists" {
			continue
		}
		if words[1] == "-" {
			all := map[string]Status{}
			for name, fields := range resources {
				all[name] = statusOf(fields)
			}
			return all, nil
		}
		if len(words) < 3 {
			continue
		}
		name := strings.TrimPrefix(words[2], "name:")
		if resources[name] == nil {
			resources[name] = map[string]string{}
		}
		for _, word := range words[3:] {
			key, value, _ := strings.Cut(word, ":")
			resources[name][words[1]+"."+key] = value
		}
	}
	return nil, errors.New("the output of drbdsetup events2 is incomplete")
}

// statusOf takes fields with keys of the form OBJECT.NAME.
func statusOf(fields map[string]string) (s Status) {
	number := func(key string) int64 {
		n, _ := strconv.ParseUint(fields[key], 10, 48)
		return int64(n)
	}
	s.Minor, s.SizeBytes, s.OutOfSyncBytes = int(number("device.minor")), number("device.size")<<10, number("peer-device.out-of-sync")<<10
	s.Disk, s.Primary = diskState(fields["device.disk"]), fields["resource.role"] == "Primary"
	s.DiskBusy, s.DiskProgress = number("device.lower-pending") > 0, number("device.read")+number("device.written")
	s.ReadKiB = number("device.read")
	if strings.Contains(fields["resource.suspended"], "user") { // detach has begun, and only a fence resumes I/O
		s.Disk = cluster.DiskDetached
	}
	connection, replication, peerDisk := fields["connection.connection"], fields["peer-device.replication"], fields["peer-device.peer-disk"]
	switch {
	case connection == "" || connection == "StandAlone":
		s.Connection = cluster.ConnectionStandAlone
	case connection != "Connected" || replication == "" || replication == "Off" || peerDisk == "DUnknown": // including the handshake
		s.Connection = cluster.ConnectionConnecting
	default:
		s.Connection, s.PeerDisk, s.PeerPrimary = cluster.ConnectionConnected, diskState(peerDisk), fields["connection.role"] == "Primary"
		if strings.HasPrefix(replication, "Verify") {
			s.Activity = Verifying
		} else if replication != "Established" {
			s.Activity = Resyncing
		}
	}
	// After an interrupted Fence, a primary without data fails I/O instead of suspending it.
	hasData := s.Disk == cluster.DiskUpToDate || s.PeerDisk == cluster.DiskUpToDate
	s.Suspended = s.Primary && (fields["resource.suspended"] != "no" || !hasData)
	return s
}

func diskState(text string) cluster.DiskState {
	if state := cluster.DiskState(text); state.Intact() || state == cluster.DiskInconsistent {
		return state
	}
	return cluster.DiskDetached
}
