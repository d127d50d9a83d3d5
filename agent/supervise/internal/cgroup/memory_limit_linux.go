// This file finds the memory limit of the cgroup in which the node itself runs.

package cgroup

import (
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
)

// MemoryLimit returns the lowest memory limit of a process's cgroup and its ancestors, in bytes. It is 0
// if there is none, or it cannot be read.
func MemoryLimit(pid int) int64 { return memoryLimit("/proc", strconv.Itoa(pid)) }

// noV1Limit is less than the number that cgroup v1 reports for no limit, which depends on the page size.
const noV1Limit = 1 << 62

func memoryLimit(proc, process string) (lowest int64) {
	consider := func(text string) {
		limit, err := strconv.ParseInt(strings.TrimSpace(text), 10, 64) // fails for "max"
		if err == nil && limit < noV1Limit && (lowest == 0 || limit < lowest) {
			lowest = limit
		}
	}
	mounts, _ := cgroupMounts(filepath.Join(proc, "self/mountinfo"))
	own, _ := ReadMembership(filepath.Join(proc, process, "cgroup"))
	for _, m := range mounts {
		path, isMember := own[""]
		if !m.v2 {
			path, isMember = ownPath(own, m.options)
		}
		if !isMember || !m.v2 && !slices.Contains(m.options, "memory") {
			continue
		}
		for dir := m.dirOf(path); strings.HasPrefix(dir, m.point) && dir != "/"; dir = filepath.Dir(dir) {
			if m.v2 {
				text, _ := os.ReadFile(filepath.Join(dir, "memory.max"))
				consider(string(text))
				continue
			}
			// Unlike memory.limit_in_bytes, this covers the ancestors that a container cannot see.
			text, _ := os.ReadFile(filepath.Join(dir, "memory.stat"))
			_, rest, _ := strings.Cut(string(text), "hierarchical_memory_limit ")
			value, _, _ := strings.Cut(rest, "\n")
			consider(value)
		}
	}
	return lowest
}
