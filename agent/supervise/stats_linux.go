package supervise

import (
	"os"
	"path/filepath"
	"strconv"
	"time"

	"github.com/cluster/cluster/agent/supervise/internal/cgroup"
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
	used, pids, err := t.cgroup.Stats()
	if err != nil {
		return Stats{}, err
	}
	st := Stats{
		CPU: used.CPU, Memory: used.Memory, MemoryCurrent: used.MemoryCurrent, Cache: used.Cache, Pids: used.Pids,
		Throttled: used.Throttled, ThrottledN: used.ThrottledN, OOMKills: used.OOMKills,
	}
	if used.NoMemoryController {
		for _, pid := range pids {
			if s, err := readStat(pid); err == nil {
				st.Memory += s.rss * int64(os.Getpagesize())
			}
		}
	}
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
		table := cgroup.ReadTable(dir, "io")
		st.Read, st.Written = st.Read+table["read_bytes:"], st.Written+table["write_bytes:"]
		if network, _ := os.Readlink(filepath.Join(dir, "ns/net")); !seen[network] {
			seen[network], st.Apart = true, true
			received, sent := container.Traffic(pid)
			st.Received, st.Sent = st.Received+received, st.Sent+sent
		}
	}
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
