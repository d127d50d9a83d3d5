package cgroup

import (
	"path/filepath"
	"time"
)

// Stats is the resource usage of a cgroup.
type Stats struct {
	CPU           time.Duration // since it was created
	Memory        int64         // resident anonymous bytes
	MemoryCurrent int64         // all charged bytes, including the page cache
	Cache         int64         // page cache bytes
	Pids          int64         // processes; with the pids controller, threads too
	Throttled     time.Duration // time spent waiting because of CPUQuota
	ThrottledN    int64         // number of throttled periods
	OOMKills      int64         // processes that the OOM killer has killed

	// NoMemoryController means that Memory, MemoryCurrent and Cache are not available.
	NoMemoryController bool
}

// Stats returns the cgroup's resource usage and its processes.
func (g *Group) Stats() (st Stats, pids []int, err error) {
	pids, err = g.PIDs()
	if err != nil {
		return st, nil, err
	}
	st.Pids = int64(len(pids))
	if dir := g.v1Dir("pids"); dir != "" {
		st.Pids = readNumber(filepath.Join(dir, "pids.current"))
	} else if g.manager.hasController("pids") {
		st.Pids = readNumber(filepath.Join(g.UnifiedDir(), "pids.current"))
	}
	g.addCPUStats(&st)
	g.addMemoryStats(&st)
	st.OOMKills = g.OOMKills()
	return st, pids, nil
}

func (g *Group) addCPUStats(st *Stats) {
	unified := ReadTable(g.UnifiedDir(), "cpu.stat")
	st.CPU = time.Duration(unified["usage_usec"]) * time.Microsecond
	if dir := g.v1Dir("cpuacct"); dir != "" {
		st.CPU = time.Duration(readNumber(filepath.Join(dir, "cpuacct.usage")))
	}
	if dir := g.v1Dir("cpu"); dir != "" {
		table := ReadTable(dir, "cpu.stat")
		st.Throttled, st.ThrottledN = time.Duration(table["throttled_time"]), table["nr_throttled"]
	} else {
		st.Throttled = time.Duration(unified["throttled_usec"]) * time.Microsecond
		st.ThrottledN = unified["nr_throttled"]
	}
}

func (g *Group) addMemoryStats(st *Stats) {
	switch dir := g.v1Dir("memory"); {
	case dir != "":
		table := ReadTable(dir, "memory.stat")
		st.Memory, st.Cache = table["total_rss"], table["total_cache"]
		st.MemoryCurrent = readNumber(filepath.Join(dir, "memory.usage_in_bytes"))
	case g.manager.hasController("memory"):
		table := ReadTable(g.UnifiedDir(), "memory.stat")
		st.Memory, st.Cache = table["anon"], table["file"]
		st.MemoryCurrent = readNumber(filepath.Join(g.UnifiedDir(), "memory.current"))
	default:
		st.NoMemoryController = true
	}
}

// OOMKills returns how many processes of the cgroup the OOM killer has killed.
func (g *Group) OOMKills() int64 {
	if dir := g.v1Dir("memory"); dir != "" {
		return ReadTable(dir, "memory.oom_control")["oom_kill"]
	}
	return ReadTable(g.UnifiedDir(), "memory.events")["oom_kill"]
}
