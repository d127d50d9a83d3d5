package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"
)

// process is the ID of a process of the binary under test.
type process int

// processGroup is the supervisor and its descendants that run the same binary. It excludes tasks.
type processGroup []process

// findProcesses returns the supervisor's processGroup.
func findProcesses(supervisor int) (processGroup, error) {
	program, err := os.Readlink(fmt.Sprintf("/proc/%d/exe", supervisor))
	if err != nil {
		return nil, err
	}
	procs := processGroup{process(supervisor)}
	for i := 0; i < len(procs); i++ {
		lists, err := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/children", procs[i]))
		if err != nil {
			return nil, err
		}
		for _, list := range lists {
			text, _ := os.ReadFile(list) // the thread may be gone
			for _, child := range strings.Fields(string(text)) {
				pid, _ := strconv.Atoi(child)
				if exe, err := os.Readlink(fmt.Sprintf("/proc/%d/exe", pid)); err == nil && exe == program {
					procs = append(procs, process(pid))
				}
			}
		}
	}
	return procs, nil
}

// field returns the number that follows name in one of the process's /proc files.
func (p process) field(file, name string) (int64, error) {
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/%s", p, file))
	if err != nil {
		return 0, err
	}
	for line := range strings.Lines(string(text)) {
		if words := strings.Fields(line); len(words) > 1 && words[0] == name {
			return strconv.ParseInt(words[1], 10, 64)
		}
	}
	return 0, fmt.Errorf("/proc/%d/%s has no %s", p, file, name)
}

func (p process) describe() string {
	pss, _ := p.field("smaps_rollup", "Pss:")
	own, _ := p.field("smaps_rollup", "Pss_Anon:")
	threads, _ := p.field("status", "Threads:")
	return fmt.Sprintf("process %d: %.1f MB PSS, %.1f MB anonymous; %d threads", p, megabytes(pss<<10), megabytes(own<<10), threads)
}

func (g processGroup) describe() {
	for _, p := range g {
		fmt.Printf("  %s\n", p.describe())
	}
}

// usage is the current memory of processes, and their cumulative use of other resources.
type usage struct {
	at      time.Time
	pss     int64         // bytes of memory; shared pages count once in total
	ticks   time.Duration // CPU time from /proc/PID/stat, with 10 ms resolution
	cpu     time.Duration // CPU time of the live threads, with nanosecond resolution
	wakeups int64         // voluntary context switches of the live threads
	disk    int64         // bytes written to storage
	written int64         // bytes passed to write, including pipes and sockets
}

func (g processGroup) usage() (u usage, err error) {
	u.at = time.Now()
	for _, p := range g {
		if err := p.addTo(&u); err != nil {
			return u, err
		}
	}
	return u, nil
}

func (p process) addTo(u *usage) error {
	pss, err := p.field("smaps_rollup", "Pss:")
	if err != nil {
		return err
	}
	u.pss += pss << 10
	stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", p))
	if err != nil {
		return err
	}
	fields := strings.Fields(string(stat[strings.LastIndexByte(string(stat), ')')+1:])) // the process name can contain anything
	for _, field := range fields[11:13] {                                               // utime, stime
		ticks, err := strconv.ParseInt(field, 10, 64)
		if err != nil {
			return err
		}
		u.ticks += time.Duration(ticks) * 10 * time.Millisecond
	}
	for name, sum := range map[string]*int64{"write_bytes:": &u.disk, "wchar:": &u.written} {
		n, err := p.field("io", name)
		if err != nil {
			return err
		}
		*sum += n
	}
	threads, err := filepath.Glob(fmt.Sprintf("/proc/%d/task/*", p))
	if err != nil {
		return err
	}
	for _, thread := range threads {
		id := strings.TrimPrefix(thread, fmt.Sprintf("/proc/%d/", p))
		switches, err := p.field(id+"/status", "voluntary_ctxt_switches:")
		if err != nil {
			continue // the thread has exited
		}
		u.wakeups += switches
		times, _ := os.ReadFile(thread + "/schedstat")
		if words := strings.Fields(string(times)); len(words) > 0 {
			n, _ := strconv.ParseInt(words[0], 10, 64)
			u.cpu += time.Duration(n)
		}
	}
	return nil
}

// since formats the usage between two readings.
func (u usage) since(from usage) string {
	took := u.at.Sub(from.at)
	share := func(d time.Duration) float64 { return 100 * d.Seconds() / took.Seconds() }
	return fmt.Sprintf("in %v: %.3f %% of a core (%.3f %% by thread times), %.1f wakeups/s, %d bytes written to disk, %d to files, pipes and sockets",
		took.Round(time.Second), share(u.ticks-from.ticks), share(u.cpu-from.cpu), float64(u.wakeups-from.wakeups)/took.Seconds(), u.disk-from.disk, u.written-from.written)
}
