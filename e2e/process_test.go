package e2e

import (
	"cmp"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
)

// process is one entry of /proc.
type process struct {
	pid, parent int
	state       string
	cmdline     string // arguments, separated by spaces
	task        string // the task that it belongs to, or ""
	envDir      string // the directory of the testEnv that it belongs to, or ""
	agent       bool   // connected to a supervisor, unlike the pre-upgrade check with the same command line
}

// processes returns all processes of the host, sorted by ID. For zombies and unreadable processes,
// only the first three fields are set.
func processes() []process {
	var all []process
	entries, _ := filepath.Glob("/proc/[0-9]*")
	for _, entry := range entries {
		stat, err := os.ReadFile(filepath.Join(entry, "stat"))
		if err != nil {
			continue
		}
		_, rest, _ := strings.Cut(string(stat), ") ")
		fields := strings.Fields(rest)
		if len(fields) < 2 {
			continue
		}
		line, _ := os.ReadFile(filepath.Join(entry, "cmdline"))
		p := process{state: fields[0], cmdline: strings.TrimSpace(strings.ReplaceAll(string(line), "\x00", " "))}
		p.pid, _ = strconv.Atoi(filepath.Base(entry))
		p.parent, _ = strconv.Atoi(fields[1])
		environ, _ := os.ReadFile(filepath.Join(entry, "environ"))
		for variable := range strings.SplitSeq(string(environ), "\x00") {
			if value, ok := strings.CutPrefix(variable, "CLUSTER_TASK_ID="); ok {
				p.task = value
			}
			if value, ok := strings.CutPrefix(variable, markerEnv+"="); ok {
				p.envDir = value
			}
			p.agent = p.agent || strings.HasPrefix(variable, "CLUSTER_SUPERVISOR_FD=")
		}
		if _, dir, ok := strings.Cut(p.cmdline, " ingress-process "); ok && p.envDir == "" { // the supervisor gives it no environment
			p.envDir = filepath.Dir(filepath.Dir(dir))
		}
		all = append(all, p)
	}
	slices.SortFunc(all, func(a, b process) int { return cmp.Compare(a.pid, b.pid) })
	return all
}
