package supervise

import (
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/cluster/cluster/driver/container"
)

// stats returns the tree's resource usage. Values that no controller provides are summed over its
// processes.
func (t processTree) stats() (Stats, error) {
	if t.cgroup == nil {
		found, err := t.scanProcesses()
		st := sumStats(found)
		pids := make([]int, len(found))
		for i, s := range found {
			pids[i] = s.pid
		}
		st.addIO(pids)
		return st, err
	}
	g := t.cgroup
	var st Stats
	pids, err := g.pids()
	if err != nil {
		return st, err
	}
	st.Pids = int64(len(pids))
	if dir := g.v1Dir("pids"); dir != "" {
		st.Pids = readNumber(filepath.Join(dir, "pids.current"))
	} else if g.manager.hasController("pids") {
		st.Pids = readNumber(filepath.Join(g.unifiedDir(), "pids.current"))
	}
	g.addCPUStats(&st)
	g.addMemoryStats(&st, pids)
	st.OOMKills = g.oomKills()
	st.addIO(pids)
	return st, nil
}

// addIO adds the processes' disk I/O, and the traffic of network namespaces other than the
// supervisor's.
func (st *Stats) addIO(pids []int) {
	own, _ := os.Readlink("/proc/self/ns/net")
	seen := map[string]bool{"": true, own: true}
	for _, pid := range pids {
		dir := filepath.Join("/proc", strconv.Itoa(pid))
		table := readTable(dir, "io")
		st.Read, st.Written = st.Read+table["read_bytes:"], st.Written+table["write_bytes:"]
		if network, _ := os.Readlink(filepath.Join(dir, "ns/net")); !seen[network] {
			seen[network], st.Apart = true, true
			received, sent := container.Traffic(pid)
			st.Received, st.Sent = st.Received+received, st.Sent+sent
		}
	}
}

func (g *cgroupGroup) addCPUStats(st *Stats) {
	unified := readTable(g.unifiedDir(), "cpu.stat")
	st.CPU = time.Duration(unified["usage_usec"]) * time.Microsecond
	if dir := g.v1Dir("cpuacct"); dir != "" {
		st.CPU = time.Duration(readNumber(filepath.Join(dir, "cpuacct.usage")))
	}
	if dir := g.v1Dir("cpu"); dir != "" {
		table := readTable(dir, "cpu.stat")
		st.Throttled, st.ThrottledN = time.Duration(table["throttled_time"]), table["nr_throttled"]
	} else {
		st.Throttled = time.Duration(unified["throttled_usec"]) * time.Microsecond
		st.ThrottledN = unified["nr_throttled"]
	}
}

func (g *cgroupGroup) addMemoryStats(st *Stats, pids []int) {
	switch dir := g.v1Dir("memory"); {
	case dir != "":
		st.Memory = readTable(dir, "memory.stat")["total_rss"]
		st.MemoryCurrent = readNumber(filepath.Join(dir, "memory.usage_in_bytes"))
	case g.manager.hasController("memory"):
		st.Memory = readTable(g.unifiedDir(), "memory.stat")["anon"]
		st.MemoryCurrent = readNumber(filepath.Join(g.unifiedDir(), "memory.current"))
	default:
		for _, pid := range pids {
			if s, err := readStat(pid); err == nil {
				st.Memory += s.rss * int64(os.Getpagesize())
			}
		}
	}
}

// oomKills returns how many processes of the cgroup the OOM killer has killed.
func (g *cgroupGroup) oomKills() int64 {
	if dir := g.v1Dir("memory"); dir != "" {
		return readTable(dir, "memory.oom_control")["oom_kill"]
	}
	return readTable(g.unifiedDir(), "memory.events")["oom_kill"]
}

// sumStats sums the usage of live processes. That of exited processes is lost.
func sumStats(found []procStat) Stats {
	const tick = time.Second / 100 // USER_HZ
	st := Stats{Pids: int64(len(found))}
	for _, s := range found {
		st.CPU += time.Duration(s.ticks) * tick
		st.Memory += s.rss * int64(os.Getpagesize())
	}
	return st
}

func readNumber(path string) int64 {
	b, _ := os.ReadFile(path)
	n, _ := strconv.ParseInt(strings.TrimSpace(string(b)), 10, 64)
	return n
}

// readTable parses a file of "name number" lines. A missing file or an empty dir gives an empty
// table.
func readTable(dir, file string) map[string]int64 {
	table := map[string]int64{}
	if dir == "" {
		return table
	}
	b, _ := os.ReadFile(filepath.Join(dir, file))
	for line := range strings.Lines(string(b)) {
		if name, value, ok := strings.Cut(strings.TrimSpace(line), " "); ok {
			table[name], _ = strconv.ParseInt(value, 10, 64)
		}
	}
	return table
}
