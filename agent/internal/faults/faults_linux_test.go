package faults

import (
	"context"
	"errors"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/cluster/cluster/agent/internal/storage/autobackup"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/files/diskio"
)

func TestDiskShortage(t *testing.T) {
	const gib = 1 << 30
	for name, c := range map[string]struct {
		usage            diskUsage
		active, critical bool
		want             string
	}{
		"half full":                   {usage: diskUsage{free: 50 * gib, total: 100 * gib}},
		"small share of a large disk": {usage: diskUsage{free: 50 * gib, total: 4000 * gib}},
		"no limit":                    {},
		"low":                         {usage: diskUsage{dir: "/d", free: 3 * gib, total: 32 * gib}, want: "less than 10 % of the 32.0 GiB for /d is free"},
		"full":                        {usage: diskUsage{dir: "/d", total: 24 << 20}, want: "less than 1 % of the 24.0 MiB for /d is free", critical: true},
		"just above":                  {usage: diskUsage{free: 11, total: 100}},
		"just above, but was low":     {usage: diskUsage{dir: "/d", free: 11 << 20, total: 100 << 20}, active: true, want: "less than 12 % of the 100.0 MiB for /d is free"},
		"no inodes":                   {usage: diskUsage{dir: "/d", free: gib, total: gib, totalInodes: 500}, want: "less than 1 % of the inodes for /d are free", critical: true},
	} {
		if text, critical := c.usage.shortage(c.active); text != c.want || critical != c.critical {
			t.Errorf("%s: got %q, critical %v; want %q, %v", name, text, critical, c.want, c.critical)
		}
	}
}

func TestEvaluate(t *testing.T) {
	now := time.Unix(100_000, 0)
	o := observation{
		disks:   []diskUsage{{dir: "/low", free: 5, total: 100}, {dir: "/full", total: 100}},
		raftLog: errors.New("read-only"),
		backups: []autobackup.Status{
			{Err: "no passphrase", FailedAt: time.Unix(7, 0), Due: time.Unix(1, 0)},
			{Volume: cluster.ID{1}, Err: "in the state", Due: time.Unix(1, 0)},
			{Volume: cluster.ID{2}, Due: now.Add(-29 * time.Minute), Period: time.Hour},
			{Volume: cluster.ID{3}, Due: now.Add(-31 * time.Minute), Period: time.Hour},
		},
	}
	want := []cluster.NodeFault{
		{Kind: cluster.FaultDiskSpace, Critical: true, Since: now.Unix(), Text: "less than 1 % of the 100 B for /full is free"},
		{Kind: cluster.FaultRaftLog, Critical: true, Since: now.Unix(), Text: "read-only"},
		{Kind: cluster.FaultBackupFailed, Critical: true, Since: 7, Text: "no passphrase"},
		{Kind: cluster.FaultBackupOverdue, Volume: cluster.ID{3}, Since: now.Unix() - 31*60},
	}
	first := evaluate(o, nil, now)
	if !slices.Equal(first, want) {
		t.Errorf("got %+v, want %+v", first, want)
	}
	if again := evaluate(o, first, now.Add(checkInterval)); !slices.Equal(again, first) {
		t.Errorf("an unchanged host would be gossiped again: %+v", again)
	}
}

func TestMonitorSignalsChanges(t *testing.T) {
	var m Monitor
	var running sync.WaitGroup
	changed := make(chan struct{}, 1)
	ctx, cancel := context.WithCancel(t.Context())
	running.Go(func() {
		m.Run(ctx, Config{Dirs: []string{t.TempDir() + "/missing"}, RaftLog: func() error { return errors.New("full") }, Changed: changed})
	})
	<-changed
	cancel()
	running.Wait()
	if got := m.Faults(); len(got) != 1 || got[0].Kind != cluster.FaultRaftLog {
		t.Errorf("got %+v, want one Raft log fault", got)
	}
}

func TestFullDisksAreReportedOncePerFileSystem(t *testing.T) {
	disks := map[string]diskio.Usage{
		"/data": {Device: 1, Total: 100}, "/data/v": {Device: 1, Total: 100},
		"/no-inodes": {Device: 4, Total: 100, Free: 90, TotalInodes: 100}, "/no-bytes": {Device: 5, Total: 100},
		"/ssd": {Device: 2, Total: 100}, "/dvd": {Device: 3, Total: 100, ReadOnly: true},
	}
	c := Config{Dirs: []string{"/data"}, Backups: new(autobackup.Tracker), Volumes: func() []cluster.Volume {
		return []cluster.Volume{{ID: cluster.ID{1}, HostPath: "/data/v"}, {ID: cluster.ID{2}, HostPath: "/ssd"},
			{ID: cluster.ID{3}, HostPath: "/dvd"}}
	}}
	c.Replicated = func() []cluster.Volume {
		return []cluster.Volume{{ID: cluster.ID{4}, HostPath: "/no-inodes"}, {ID: cluster.ID{5}, HostPath: "/no-bytes"}}
	}
	var got []cluster.ID
	for _, f := range evaluate(observe(c, func(dir string) (diskio.Usage, error) { return disks[dir], nil }), nil, time.Now()) {
		got = append(got, f.Volume)
	}
	if want := []cluster.ID{{}, {2}, {4}}; !slices.Equal(got, want) {
		t.Errorf("volumes of the faults = %v, want %v", got, want)
	}
}

func TestLowMemoryEndsWellAboveItsThreshold(t *testing.T) {
	var faults []cluster.NodeFault
	for i, step := range []struct {
		availableMiB, totalMiB uint64
		low                    bool
	}{{500, 4000, false}, {390, 4000, true}, {590, 4000, true}, {610, 4000, false}, {590, 4000, false}, {0, 0, false}, {5000, 256_000, false}} {
		faults = evaluate(observation{availableMemory: step.availableMiB << 20, totalMemory: step.totalMiB << 20}, faults, time.Unix(1, 0))
		if low := len(faults) == 1 && faults[0].Kind == cluster.FaultLowMemory; low != step.low {
			t.Errorf("step %d, %+v: faults = %+v", i, step, faults)
		}
	}
}
