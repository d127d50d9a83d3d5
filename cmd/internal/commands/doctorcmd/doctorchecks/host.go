// This file judges each host by itself: disks, cgroups, containers, firewalls and resolvers.

package doctorchecks

import (
	"fmt"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/output/termfmt"
	"github.com/cluster/cluster/internal/hosthealth"
)

func judgeDiskSpace(r *report, in Input) {
	for _, n := range in.checked() {
		if f := n.Facts.DiskFailure; f != nil {
			r.add(Critical, "The disk has failed, so the node starts no tasks", "On the node, "+f.Repair()+".", n.subject(f.String()))
		}
		for _, f := range n.Facts.VolumeFailures {
			if f.Kind == cluster.DiskShareFailed {
				r.add(Critical, "A node cannot reach a shared volume", "On the node, "+f.Repair()+". Tasks continue or start when it is back.",
					n.subject(f.Name+": "+f.String()))
				continue
			}
			r.add(Critical, "A volume is unavailable", "On the node, "+f.Repair()+". `cluster problems` shows how to restore it instead.",
				n.subject(f.Name+": "+f.String()))
		}
		for _, d := range n.Facts.Disks {
			if level := hosthealth.DiskSpace(uint64(d.FreeBytes), uint64(d.TotalBytes), false); level != hosthealth.OK {
				r.add(severityIf(level == hosthealth.Critical),
					"The disk is almost full; a node with a full disk starts no tasks", "Free up space, move volumes to another node, or enlarge the disk.",
					n.subject(fmt.Sprintf("%s of %s free in %s", termfmt.Bytes(d.FreeBytes), termfmt.Bytes(d.TotalBytes), d.Path)))
			}
			if level := hosthealth.DiskInodes(uint64(d.FreeInodes), uint64(d.TotalInodes), false); level != hosthealth.OK {
				r.add(severityIf(level == hosthealth.Critical), "The disk is almost out of inodes, so it cannot take many more files",
					"Find directories with many small files (`du --inodes`), and delete them.",
					n.subject(fmt.Sprintf("%d of %d free in %s", d.FreeInodes, d.TotalInodes, d.Path)))
			}
		}
	}
}

// Every write to the cluster waits for the fsync of a quorum of servers. A client syncs only when a
// task changes its state.
const (
	slowServerFsync = 100 * time.Millisecond
	slowClientFsync = 500 * time.Millisecond
)

func judgeFsync(r *report, in Input) {
	const remedy = hosthealth.RemedySlowDisk + "."
	for _, n := range in.checked() {
		took := n.Facts.Fsync
		subject := n.subject("fsync takes " + took.Round(time.Millisecond).String())
		switch {
		case n.Facts.DiskFailure != nil: // judgeDiskSpace reports it
		case n.Facts.FsyncError != "":
			r.add(Critical, "The agent cannot write to its data directory", "Free up space, or repair the disk: see `dmesg`.", n.subject(n.Facts.FsyncError))
		case n.Facts.Server && took > slowServerFsync:
			r.add(severityIf(took > hosthealth.CriticalFsync), "The server's disk is slow, which delays every write to the cluster and can cause leader elections", remedy, subject)
		case took > slowClientFsync:
			r.add(Warning, "The disk is slow, which delays the start of tasks", remedy, subject)
		}
	}
}

func judgeCgroups(r *report, in Input) {
	for _, n := range in.checked() {
		for _, controller := range n.Facts.MissingCgroups {
			message, remedy := splitRemedy(cluster.MissingCgroupWarning(controller))
			r.add(Warning, message, remedy, n.subject(""))
		}
	}
}

func judgeContainers(r *report, in Input) {
	for _, n := range in.checked() {
		switch cause := n.Facts.ContainerError; {
		case strings.Contains(cause, "overlay"):
			r.add(Warning, "Containers cannot start, because overlayfs does not work",
				"Run `modprobe overlay`, and keep the data directory on ext4, xfs or btrfs.", n.subject(cause))
		case cause != "":
			r.add(Warning, "Containers cannot start", "Run the agent as root, or start Docker Engine if the node is configured to use it.", n.subject(cause))
		}
	}
}

func judgeFirewalls(r *report, in Input) {
	for _, n := range in.checked() {
		for _, problem := range n.Facts.Firewalls {
			firewall, remedy := splitRemedy(problem)
			r.add(severityIf(n.Facts.UsesBridge), "A firewall drops the traffic of allocations in bridge mode", remedy, n.subject(firewall))
		}
		for _, b := range n.Facts.BlockedEntryPoints {
			summary := fmt.Sprintf("A firewall blocks the ingress entry point %q", b.EntryPoint)
			if b.Partial {
				summary += ", except for some addresses or interfaces"
			}
			r.add(severityIf(!b.Partial), summary, "Run `"+b.Command+"` on the node.", n.subject(b.Firewall))
		}
	}
}

func judgeNeedrestart(r *report, in Input) {
	// The file is not the package's cluster.conf, about which dpkg would ask at the next upgrade.
	const remedy = "On the host, run `echo '$nrconf{override_rc}{qr(^cluster-tasks)} = 0;' | sudo tee /etc/needrestart/conf.d/cluster-tasks.conf`."
	for _, n := range in.checked() {
		if n.Facts.NeedrestartStopsTasks {
			r.add(Warning, "After a package upgrade, needrestart can restart cluster-tasks.service, which stops every task", remedy, n.subject(""))
		}
	}
}

// judgeReplication ignores a node without replicas, because the feature's tools are optional.
func judgeReplication(r *report, in Input) {
	for _, n := range in.checked() {
		if n.Facts.Replicas > 0 && n.Facts.ReplicationObstacle != "" {
			cause, remedy := splitRemedy(n.Facts.ReplicationObstacle)
			r.add(Critical, "The node has replicas of volumes but cannot replicate, so these volumes may not fail over", remedy, n.subject(cause))
		}
		if kernels := n.Facts.KernelsWithoutDRBD; len(kernels) > 0 {
			r.add(Warning, "An installed kernel lacks DRBD 8.4, so the node cannot use its replicas if it boots that kernel",
				"Before the next reboot, install that kernel's modules (on Ubuntu, linux-modules-extra), remove drbd-dkms, or remove the kernel",
				n.subject(strings.Join(kernels, ", ")))
		}
		if n.Facts.ReplicasUnreserved {
			r.add(Warning, "The file system does not reserve the space of replicas, so they fail if the disk fills up",
				"Rebuild the replicas on ext4, XFS or block devices (on ZFS, zvols)", n.subject(""))
		}
	}
}

// splitRemedy splits an agent's "problem: remedy" into two sentences.
func splitRemedy(text string) (problem, remedy string) {
	problem, remedy, found := strings.Cut(text, ": ")
	if !found {
		remedy = "see the agent's log"
	}
	return termfmt.Capitalize(problem), termfmt.Capitalize(remedy)
}

func judgeResolvers(r *report, in Input) {
	for _, n := range in.checked() {
		var failures []string
		for _, resolver := range n.Facts.Resolvers {
			if resolver.Error != "" {
				failures = append(failures, resolver.Address+": "+resolver.Error)
			}
		}
		const consequence = ", so image pulls and tasks cannot resolve external names"
		subject := n.subject(strings.Join(failures, ", "))
		switch {
		case n.Facts.Resolvers == nil:
		case len(n.Facts.Resolvers) == 0:
			r.add(Warning, "The host has no DNS resolver"+consequence, "Add a nameserver line to /etc/resolv.conf.", subject)
		case len(failures) == len(n.Facts.Resolvers):
			r.add(Critical, "No DNS resolver of the host works"+consequence, "Correct /etc/resolv.conf, or allow UDP port 53 to the resolvers.", subject)
		case len(failures) > 0:
			r.add(Warning, "A DNS resolver of the host does not work, which slows some lookups", "Repair it, or remove it from /etc/resolv.conf.", subject)
		}
	}
}
