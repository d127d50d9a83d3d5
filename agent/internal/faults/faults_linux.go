// Package faults watches for the faults that only a node itself can observe: a disk that fills up,
// memory that is used up, a Raft log that cannot be written, and backups that fail or are overdue. The
// node gossips them, for the servers' problem list and the scheduler.
package faults

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/shirou/gopsutil/v4/mem"

	"github.com/cluster/cluster/agent/internal/storage/autobackup"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/files/diskio"
	"github.com/cluster/cluster/internal/hosthealth"
	"github.com/cluster/cluster/internal/text/bytesize"
	"github.com/cluster/cluster/internal/timeutil/wakeup"
)

// Config lists what a Monitor watches.
type Config struct {
	Dirs       []string                // those that do not exist are ignored
	Volumes    func() []cluster.Volume // those whose free space matters; nil on a server-only node
	Replicated func() []cluster.Volume // the mounted replicated volumes; can be nil
	Memory     bool                    // whether to watch the host's memory
	Backups    *autobackup.Tracker
	RaftLog    func() error    // returns why the log cannot be written; nil on a client-only node
	Rejoin     func() error    // returns why the server cannot rejoin Raft; nil on a client-only node
	Changed    chan<- struct{} // buffered; signaled when the result of Faults changes
}

// Monitor holds a node's faults. The zero value has none. It is safe for concurrent use.
type Monitor struct {
	mu     sync.Mutex // guards faults
	faults []cluster.NodeFault
}

// Faults returns the current faults, the most important first. The caller must not modify them.
func (m *Monitor) Faults() []cluster.NodeFault {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.faults
}

// checkInterval is the time between checks, each of which costs a few system calls per directory.
const checkInterval = 5 * time.Second

// Run checks for faults until ctx is done.
func (m *Monitor) Run(ctx context.Context, c Config) error {
	ticker := time.NewTicker(checkInterval)
	defer ticker.Stop()
	var usage diskio.UsageReader
	for {
		before := m.Faults()
		if next := evaluate(observe(c, usage.Read), before, time.Now()); !slices.Equal(next, before) {
			m.mu.Lock()
			m.faults = next
			m.mu.Unlock()
			wakeup.Send(c.Changed)
		}
		select {
		case <-ticker.C:
		case <-ctx.Done():
			return nil
		}
	}
}

// observation is the state of the host at one moment.
type observation struct {
	disks   []diskUsage
	raftLog error
	rejoin  error
	backups []autobackup.Status

	availableMemory, totalMemory uint64 // bytes; 0 if unknown
}

// diskUsage describes the file system of a directory. A total of 0 means no limit.
type diskUsage struct {
	dir                     string
	free, total             uint64 // bytes
	freeInodes, totalInodes uint64
	volume                  cluster.ID // set if the file system has only volumes: the first of them
}

func observe(c Config, read func(dir string) (diskio.Usage, error)) observation {
	o := observation{backups: c.Backups.Statuses()}
	seen := map[uint64]bool{}
	add := func(dir string, volume cluster.ID) {
		if u, err := read(dir); err == nil && !u.ReadOnly && !seen[u.Device] {
			seen[u.Device] = true
			o.disks = append(o.disks, diskUsage{dir, u.Free, u.Total, u.FreeInodes, u.TotalInodes, volume})
		}
	}
	for _, dir := range c.Dirs {
		add(dir, cluster.ID{})
	}
	if c.Volumes != nil {
		for _, v := range c.Volumes() {
			add(v.HostPath, v.ID)
		}
	}
	if c.Replicated != nil {
		for _, v := range c.Replicated() {
			if u, err := read(v.HostPath); err == nil { // the replica's status has the bytes
				o.disks = append(o.disks, diskUsage{dir: "its files", freeInodes: u.FreeInodes, totalInodes: u.TotalInodes, volume: v.ID})
			}
		}
	}
	if c.Memory {
		if m, err := mem.VirtualMemory(); err == nil {
			o.availableMemory, o.totalMemory = m.Available, m.Total
		}
	}
	if c.Rejoin != nil {
		o.rejoin = c.Rejoin()
	}
	if c.RaftLog != nil {
		o.raftLog = c.RaftLog()
	}
	return o
}

// evaluate returns the faults of an observation. before are those of the previous one.
func evaluate(o observation, before []cluster.NodeFault, now time.Time) (faults []cluster.NodeFault) {
	previous := func(kind cluster.NodeFaultKind, volume cluster.ID) (cluster.NodeFault, bool) {
		if i := slices.IndexFunc(before, func(f cluster.NodeFault) bool { return f.Kind == kind && f.Volume == volume }); i >= 0 {
			return before[i], true
		}
		return cluster.NodeFault{Kind: kind, Volume: volume, Since: now.Unix()}, false
	}
	disk, active := previous(cluster.FaultDiskSpace, cluster.ID{})
	disk.Text, disk.Critical = "", false
	for _, usage := range o.disks {
		text, critical := usage.shortage(active)
		if usage.volume.IsZero() && text != "" && (disk.Text == "" || critical && !disk.Critical) {
			disk.Text, disk.Critical = text, critical
		}
	}
	if disk.Text != "" {
		faults = append(faults, disk)
	}
	if o.rejoin != nil {
		fault, _ := previous(cluster.FaultRaftDataLost, cluster.ID{})
		fault.Text, fault.Critical = "it cannot rejoin: "+o.rejoin.Error(), true
		faults = append(faults, fault)
	}
	if o.raftLog != nil {
		fault, _ := previous(cluster.FaultRaftLog, cluster.ID{})
		fault.Text, fault.Critical = o.raftLog.Error(), true
		faults = append(faults, fault)
	}
	if fault, active := previous(cluster.FaultLowMemory, cluster.ID{}); hosthealth.LowOnMemory(o.availableMemory, o.totalMemory, active) {
		faults = append(faults, fault)
	}
	for _, usage := range o.disks {
		fault, active := previous(cluster.FaultDiskSpace, usage.volume)
		if fault.Text, fault.Critical = usage.shortage(active); fault.Text != "" && !usage.volume.IsZero() {
			faults = append(faults, fault)
		}
	}
	for _, b := range o.backups {
		switch {
		case b.Err != "" && b.Volume.IsZero(): // the failure of a volume's backup is in the state
			faults = append(faults, cluster.NodeFault{Kind: cluster.FaultBackupFailed, Critical: true, Since: b.FailedAt.Unix(), Text: b.Err})
		case b.Err == "" && !b.Due.IsZero() && now.Sub(b.Due) > b.Period/2:
			faults = append(faults, cluster.NodeFault{Kind: cluster.FaultBackupOverdue, Volume: b.Volume, Since: b.Due.Unix()})
		}
	}
	return faults
}

// shortage describes a disk that is short of space or inodes, or returns "". active tells whether
// it has a fault already. The text has whole percentages, so that it rarely changes.
func (u diskUsage) shortage(active bool) (text string, critical bool) {
	space, inodes := hosthealth.DiskSpace(u.free, u.total, active), hosthealth.DiskInodes(u.freeInodes, u.totalInodes, active)
	percent, inodePercent := 100*float64(u.free)/float64(u.total), 100*float64(u.freeInodes)/float64(u.totalInodes)
	switch {
	case space != hosthealth.OK:
		return fmt.Sprintf("less than %d %% of the %s for %s is free", int(percent)+1, bytesize.Format(u.total), u.dir), space == hosthealth.Critical
	case inodes != hosthealth.OK:
		return fmt.Sprintf("less than %d %% of the inodes for %s are free", int(inodePercent)+1, u.dir), inodes == hosthealth.Critical
	}
	return "", false
}
