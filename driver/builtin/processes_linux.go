// This file lists a container's processes in the format of `ps -ef`.

package builtin

import (
	"cmp"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/shirou/gopsutil/v4/process"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
)

// namespaceOf identifies a namespace of a process. It returns "" if the process has exited.
func namespaceOf(pid int, kind string) string {
	name, _ := os.Readlink(fmt.Sprintf("/proc/%d/ns/%s", pid, kind))
	return name
}

// listProcesses returns the processes in the PID namespace of main, or in its mount namespace if it
// shares the host's PIDs.
func listProcesses(main int) (cluster.ProcessTable, error) {
	table := cluster.ProcessTable{Titles: []string{"UID", "PID", "PPID", "C", "STIME", "TTY", "TIME", "CMD"}}
	kind := "pid"
	if namespaceOf(main, kind) == namespaceOf(os.Getpid(), kind) {
		kind = "mnt"
	}
	namespace := namespaceOf(main, kind)
	if namespace == "" || namespace == namespaceOf(os.Getpid(), kind) {
		return table, driver.ErrUnknown
	}
	pids, err := process.Pids()
	slices.Sort(pids)
	for _, pid := range pids {
		if namespaceOf(int(pid), kind) != namespace {
			continue
		}
		if row := describeProcess(&process.Process{Pid: pid}); row != nil {
			table.Processes = append(table.Processes, row)
		}
	}
	return table, err
}

// describeProcess returns nil if the process has exited. The UID is a number, because the host's name
// for it would mislead.
func describeProcess(p *process.Process) []string {
	uids, uidErr := p.Uids()
	parent, parentErr := p.Ppid()
	times, timesErr := p.Times()
	created, createdErr := p.CreateTime()
	command, commandErr := p.Cmdline()
	if cmp.Or(uidErr, parentErr, timesErr, createdErr, commandErr) != nil || len(uids) < 2 {
		return nil
	}
	started, layout := time.UnixMilli(created), "15:04"
	if time.Since(started) > 24*time.Hour {
		layout = "Jan02"
	}
	terminal := "?"
	if input, _ := os.Readlink(fmt.Sprintf("/proc/%d/fd/0", p.Pid)); strings.HasPrefix(input, "/dev/pts/") {
		terminal = strings.TrimPrefix(input, "/dev/")
	}
	used := int(times.User + times.System)
	percent := 100 * (times.User + times.System) / max(time.Since(started).Seconds(), 1)
	return []string{fmt.Sprint(uids[1]), fmt.Sprint(p.Pid), fmt.Sprint(parent), strconv.Itoa(int(percent)), started.Format(layout),
		terminal, fmt.Sprintf("%02d:%02d:%02d", used/3600, used/60%60, used%60), command}
}
