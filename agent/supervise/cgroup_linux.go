package supervise

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// cgroupManager is the part of the kernel's control groups that we use: one parent of ours in every
// hierarchy that is there, with a group per task below. The unified hierarchy (version 2, alone or
// beside the old ones) tracks and kills; controllers are used where they are mounted.
type cgroupManager struct {
	unified         string        // our parent in the unified hierarchy, "" without one
	v1              []v1Hierarchy // old hierarchies that a task is put into
	cpuset          string        // our own group in the old hierarchy for cores, if there is one: Java believes no other limit where it does not see that
	preferDelegated bool          // unified is to be within the group that we were started in, if that was delegated to us
	limitsReset     bool          // a controller was enabled anew: groups from before have lost its limits
	outsideUnit     bool          // unified is outside the group that we were started in, which is a unit's of systemd
	enabled         []string      // controllers of the unified hierarchy that our groups have
	reason          string        // why something is missing
	createFlag      int           // os.O_CREATE where tests stand in for the kernel
}

// v1Hierarchy is one mounted version 1 hierarchy.
type v1Hierarchy struct {
	controllers []string
	home        string // the supervisor's own group
	parent      string // our parent of tasks
}

// cgroupMount is one line of mountinfo about control groups.
type cgroupMount struct {
	root, point string
	v2          bool
	options     []string // of the file system: the controllers
}

// openCgroups makes our parent groups. proc is "/proc"; name is the parent's, and inside as in cgroups. It returns nil and
// the reason where this process may not make groups.
func openCgroups(proc, name string, inside bool, create int) (*cgroupManager, string) {
	mounts, err := cgroupMounts(filepath.Join(proc, "self/mountinfo"))
	if err != nil {
		return nil, err.Error()
	}
	own, err := ownCgroups(filepath.Join(proc, "self/cgroup"))
	if err != nil {
		return nil, err.Error()
	}
	c := &cgroupManager{createFlag: create, preferDelegated: inside}
	var problems []error
	tracked := false
	for _, m := range mounts {
		if m.v2 {
			err := c.openUnified(m, own[""], name)
			problems = append(problems, err)
			tracked = tracked || c.unified != ""
			continue
		}
		h := v1Hierarchy{controllers: m.options}
		if path, ok := ownPath(own, m.options); ok {
			h.home = filepath.Join(m.point, strings.TrimPrefix(path, strings.TrimSuffix(m.root, "/")))
		}
		if _, err := os.Stat(h.home); err != nil {
			h.home = m.point
		}
		if !slices.ContainsFunc(m.options, isUsedV1Controller) {
			if h.hasController("cpuset") {
				c.cpuset = h.home
			}
			continue
		}
		h.parent = filepath.Join(m.point, name)
		if err := ensureDir(h.parent); err != nil {
			problems = append(problems, err)
			continue
		}
		tracked = tracked || h.hasController("freezer")
		c.v1 = append(c.v1, h)
	}
	for _, err := range problems {
		if err != nil && c.reason == "" {
			c.reason = err.Error() // the others are alike
		}
	}
	if !tracked {
		c.close()
		if c.reason == "" {
			c.reason = "no cgroups are mounted"
		}
		return nil, c.reason
	}
	c.setCPUWeight(runtime.NumCPU())
	return c, c.reason
}

// setCPUWeight has the agent and all tasks together weigh as much as a process on each core. In a group that nobody weighs they are one process to the kernel, however
// many they are, and wait where others keep the machine busy. It is not in the way of a start that this may not be permitted.
func (m *cgroupManager) setCPUWeight(cores int) {
	for _, h := range m.v1 {
		if h.hasController("cpu") {
			_ = m.write(filepath.Join(h.parent, "cpu.shares"), strconv.Itoa(min(1024*cores, 262_144)))
		}
	}
	if m.hasController("cpu") {
		_ = m.write(filepath.Join(m.unified, "cpu.weight"), strconv.Itoa(min(100*cores, 10_000)))
	}
}

func isUsedV1Controller(option string) bool {
	return slices.Contains([]string{"cpu", "cpuacct", "memory", "pids", "freezer"}, option)
}

func (h v1Hierarchy) hasController(controller string) bool {
	return slices.Contains(h.controllers, controller)
}

// leafName is the group for processes that are in the way where controllers are handed down, as the
// kernel wants processes in leaves only; above all, for us. A systemd unit with
// DelegateSubgroup=supervisor (systemd 254) starts us there. Without it a restart would find a divided
// group, where no process may be, and fail.
const leafName = "supervisor"

// openUnified makes our parent beside the leaf that we are in, if somebody put us there; below the group that we are
// in, if it is of a unit that expects this (see cluster-tasks.service: the next supervisor could else not be put into
// the divided group); else at the top of the tree or, where that is not permitted, below the group we are in, if it was
// delegated to us. With the tasks at the top, outside of our unit, the agent stays with us: systemd knows a unit by its
// group.
func (m *cgroupManager) openUnified(mnt cgroupMount, own, name string) error {
	home := filepath.Join(mnt.point, strings.TrimPrefix(own, strings.TrimSuffix(mnt.root, "/")))
	inLeaf := filepath.Base(home) == leafName
	if inLeaf {
		home = filepath.Dir(home)
	}
	parents := []string{mnt.point, home}
	if inLeaf || m.preferDelegated && home != mnt.point && isDelegated(home) {
		slices.Reverse(parents)
	}
	var first error
	for _, parent := range slices.Compact(parents) {
		own := filepath.Join(parent, name)
		if err := ensureDir(own); err != nil {
			first = cmp.Or(first, err)
			continue
		}
		m.unified, m.outsideUnit = own, parent == mnt.point && home != mnt.point
		m.enable(parent, own, "cpu", "memory", "pids")
		return nil
	}
	return first
}

// isDelegated reports whether systemd has left the group to its processes.
func isDelegated(group string) bool {
	var value [8]byte
	for _, name := range []string{"user.delegate", "trusted.delegate"} {
		if n, err := unix.Getxattr(group, name, value[:]); err == nil && string(value[:n]) == "1" {
			return true
		}
	}
	return false
}

// enable hands controllers down from parent to ours and from ours to the tasks' groups. What is not
// there or not permitted is not enabled; with old hierarchies it is in use there.
func (m *cgroupManager) enable(parent, own string, wanted ...string) {
	available, _ := os.ReadFile(filepath.Join(parent, "cgroup.controllers"))
	before, _ := os.ReadFile(filepath.Join(own, "cgroup.subtree_control"))
	names := slices.DeleteFunc(strings.Fields(string(available)), func(name string) bool { return !slices.Contains(wanted, name) })
	if len(names) == 0 {
		return
	}
	// From a group with processes, of which we are one, the kernel hands down no memory. It does hand down cores, and then lets no process begin in any group below:
	// they are for threads. The top of the machine alone is free of that; it has no type.
	if _, err := os.Stat(filepath.Join(parent, "cgroup.type")); err == nil {
		if err := m.moveProcessesToLeaf(parent); err != nil {
			m.reason = err.Error()
			return
		}
	}
	for _, name := range names {
		err := m.write(filepath.Join(parent, "cgroup.subtree_control"), "+"+name)
		if err == nil {
			err = m.write(filepath.Join(own, "cgroup.subtree_control"), "+"+name)
		}
		if err != nil {
			m.reason = err.Error()
			continue
		}
		m.enabled = append(m.enabled, name)
		m.limitsReset = m.limitsReset || !slices.Contains(strings.Fields(string(before)), name)
	}
}

// moveProcessesToLeaf moves the processes of a group that is ours to divide into a leaf below it.
func (m *cgroupManager) moveProcessesToLeaf(dir string) error {
	leaf := filepath.Join(dir, leafName)
	for range 10 { // what is moved may just have forked
		b, err := os.ReadFile(filepath.Join(dir, "cgroup.procs"))
		pids := strings.Fields(string(b))
		if err != nil || len(pids) == 0 {
			return err
		}
		if err := ensureDir(leaf); err != nil {
			return err
		}
		for _, pid := range pids {
			err := m.write(filepath.Join(leaf, "cgroup.procs"), pid)
			if err != nil && !errors.Is(err, unix.ESRCH) {
				return err
			}
		}
	}
	return nil
}

// controllers are those that tasks' groups have, sorted.
func (m *cgroupManager) controllers() []string {
	all := slices.Clone(m.enabled)
	for _, h := range m.v1 {
		for _, name := range h.controllers {
			if isUsedV1Controller(name) && name != "freezer" {
				all = append(all, name)
			}
		}
	}
	slices.Sort(all)
	return slices.Compact(all)
}

// close removes our parents if no task's group is left in them, nor the agent.
func (m *cgroupManager) close() {
	ctx, cancel := context.WithTimeout(context.Background(), 100*time.Millisecond)
	defer cancel()
	_ = m.group(agentCgroup).remove(ctx) // the next supervisor's agent may have it
	if m.unified != "" {
		unix.Rmdir(m.unified)
	}
	for _, h := range m.v1 {
		unix.Rmdir(h.parent)
	}
}

func (m *cgroupManager) write(path, value string) error {
	f, err := os.OpenFile(path, os.O_WRONLY|m.createFlag, 0o644)
	if err != nil {
		return err
	}
	_, err = f.WriteString(value)
	return errors.Join(err, f.Close())
}

// ensureDir is content with a directory that is there, if it can be written.
func ensureDir(path string) error {
	err := os.Mkdir(path, 0o755)
	if errors.Is(err, fs.ErrExist) {
		return unix.Access(path, unix.W_OK)
	}
	return err
}

// cgroupGroup is one task's place in all hierarchies.
type cgroupGroup struct {
	manager *cgroupManager
	name    string
}

func (m *cgroupManager) group(name string) *cgroupGroup { return &cgroupGroup{manager: m, name: name} }

// withUnifiedParent returns c as it was for a task that began with another parent in the unified hierarchy: who
// starts a supervisor by hand and then as a service has both.
func (m *cgroupManager) withUnifiedParent(unified string) *cgroupManager {
	if unified == m.unified {
		return m
	}
	moved := *m
	moved.unified = unified
	return &moved
}

// unifiedDir returns the group's directory in the unified hierarchy, or "".
func (g *cgroupGroup) unifiedDir() string {
	if g.manager.unified == "" {
		return ""
	}
	return filepath.Join(g.manager.unified, g.name)
}

// v1Dir returns the group's directory in the old hierarchy of a controller, or "".
func (g *cgroupGroup) v1Dir(controller string) string {
	for _, h := range g.manager.v1 {
		if h.hasController(controller) {
			return filepath.Join(h.parent, g.name)
		}
	}
	return ""
}

// create makes the groups and sets the limits. A limit that cannot be set is an error: a task must
// not run without the bounds it was promised.
func (g *cgroupGroup) create(s Spec) error {
	if g.manager.unified != "" {
		if err := ensureDir(g.unifiedDir()); err != nil {
			return fmt.Errorf("create cgroup: %w", err)
		}
	}
	for _, h := range g.manager.v1 {
		if err := ensureDir(filepath.Join(h.parent, g.name)); err != nil {
			return fmt.Errorf("create cgroup: %w", err)
		}
	}
	for _, l := range g.limitFiles(s) {
		if err := g.writeLimit(l); err != nil {
			return fmt.Errorf("set cgroup limit: %w", err)
		}
	}
	return nil
}

// reapplyLimits sets the limits of a group that was made before, as far as that can be done.
func (g *cgroupGroup) reapplyLimits(s Spec) (err error) {
	for _, l := range g.limitFiles(s) {
		err = errors.Join(err, g.writeLimit(l))
	}
	return err
}

type limitFile struct {
	path, value string
	optional    bool // not every kernel has it
}

func (g *cgroupGroup) writeLimit(l limitFile) error {
	err := g.manager.write(l.path, l.value)
	if l.optional && errors.Is(err, fs.ErrNotExist) { // such as one that does not count swap, most often for want of any
		return nil
	}
	return err
}

// limitFiles says what to write where for a task. A controller that no group has limits nothing; Mode
// says so.
func (g *cgroupGroup) limitFiles(s Spec) []limitFile {
	var all []limitFile
	add := func(dir, file string, value string) {
		all = append(all, limitFile{path: filepath.Join(dir, file), value: value})
	}
	number := func(n int64) string { return strconv.FormatInt(n, 10) }
	const period = 100_000 // microseconds
	shares := min(max(s.CPUShares, 2), 262_144)
	quota := max(s.CPUHardLimit*period/100, 1000)

	if dir := g.v1Dir("cpu"); dir != "" {
		if s.CPUShares > 0 {
			add(dir, "cpu.shares", number(shares))
		}
		if s.CPUHardLimit > 0 {
			add(dir, "cpu.cfs_period_us", number(period))
			add(dir, "cpu.cfs_quota_us", number(quota))
		}
	} else if g.manager.hasController("cpu") {
		if s.CPUShares > 0 {
			add(g.unifiedDir(), "cpu.weight", number(1+(shares-2)*9999/262_142))
		}
		if s.CPUHardLimit > 0 {
			add(g.unifiedDir(), "cpu.max", number(quota)+" "+number(period))
		}
	}
	if s.MemoryLimit > 0 { // without swap: a task over its limit ends, instead of crawling and slowing down the machine
		if dir := g.v1Dir("memory"); dir != "" {
			add(dir, "memory.limit_in_bytes", number(s.MemoryLimit))
			add(dir, "memory.memsw.limit_in_bytes", number(s.MemoryLimit)) // of both together
			all[len(all)-1].optional = true
		} else if g.manager.hasController("memory") {
			add(g.unifiedDir(), "memory.max", number(s.MemoryLimit))
			add(g.unifiedDir(), "memory.swap.max", "0")
			all[len(all)-1].optional = true
		}
	}
	if s.MemoryLow > 0 {
		if dir := g.v1Dir("memory"); dir != "" {
			add(dir, "memory.soft_limit_in_bytes", number(s.MemoryLow))
			all[len(all)-1].optional = true
		} else if g.manager.hasController("memory") {
			add(g.unifiedDir(), "memory.low", number(s.MemoryLow)) // which counts as far as all groups around have one: by themselves they have none
			all[len(all)-1].optional = true
		}
	}
	if s.PidsLimit > 0 {
		if dir := g.v1Dir("pids"); dir != "" {
			add(dir, "pids.max", number(s.PidsLimit))
		} else if g.manager.hasController("pids") {
			add(g.unifiedDir(), "pids.max", number(s.PidsLimit))
		}
	}
	return all
}

func (m *cgroupManager) hasController(controller string) bool {
	return slices.Contains(m.enabled, controller)
}

// prepareSpawn makes the groups with their limits, and has b fork into them. The descriptor is to be closed
// after the fork; it may be -1.
func (g *cgroupGroup) prepareSpawn(s Spec, b *spawnAttr) (int, error) {
	if err := g.create(s); err != nil {
		return -1, err
	}
	fd, err := g.setCloneTarget(b.attr.Sys)
	if err == nil {
		b.beforeFork, b.afterFork = g.enterThread, g.leaveThread
	}
	return fd, err
}

// enterThread puts the calling thread into the group in the old hierarchies: what it forks begins there.
// Moving oneself alone is cheap, as it does not stop the other threads.
func (g *cgroupGroup) enterThread() error {
	for _, h := range g.manager.v1 {
		if err := g.manager.write(filepath.Join(h.parent, g.name, "tasks"), "0"); err != nil {
			return fmt.Errorf("enter cgroup: %w", err)
		}
	}
	return nil
}

// leaveThread takes the calling thread back to where the supervisor is.
func (g *cgroupGroup) leaveThread() {
	for _, h := range g.manager.v1 {
		g.manager.write(filepath.Join(h.home, "tasks"), "0")
	}
}

// setCloneTarget makes attr fork into the group of the unified hierarchy. The descriptor is to be closed
// after the fork; it is -1 without that hierarchy.
func (g *cgroupGroup) setCloneTarget(attr *syscall.SysProcAttr) (int, error) {
	if g.manager.unified == "" {
		return -1, nil
	}
	fd, err := unix.Open(g.unifiedDir(), unix.O_PATH|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		return -1, fmt.Errorf("open cgroup: %w", err)
	}
	attr.UseCgroupFD, attr.CgroupFD = true, fd
	return fd, nil
}

// cgroupMounts reads which hierarchies are mounted where.
func cgroupMounts(path string) ([]cgroupMount, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, fmt.Errorf("find cgroups: %w", err)
	}
	defer f.Close()
	var all []cgroupMount
	lines := bufio.NewScanner(f)
	for lines.Scan() {
		left, right, _ := strings.Cut(lines.Text(), " - ")
		l, r := strings.Fields(left), strings.Fields(right)
		if len(l) < 5 || len(r) < 3 || (r[0] != "cgroup" && r[0] != "cgroup2") {
			continue
		}
		all = append(all, cgroupMount{
			root:    l[3],
			point:   l[4],
			v2:      r[0] == "cgroup2",
			options: strings.Split(r[2], ","),
		})
	}
	if err := lines.Err(); err != nil {
		return nil, fmt.Errorf("find cgroups: %w", err)
	}
	return dedupeMounts(all), nil
}

// dedupeMounts leaves one mount of each hierarchy: that in the usual place, else the first. Others are often somebody's who
// prepares a root of his own, and may vanish with it.
func dedupeMounts(mounts []cgroupMount) []cgroupMount {
	const usual = "/sys/fs/cgroup"
	inPlace := func(m cgroupMount) bool { return m.point == usual || strings.HasPrefix(m.point, usual+"/") }
	var kept []cgroupMount
	for _, m := range mounts {
		same := func(other cgroupMount) bool {
			return m.v2 && other.v2 || !m.v2 && !other.v2 && slices.Equal(m.options, other.options)
		}
		switch i := slices.IndexFunc(kept, same); {
		case i < 0:
			kept = append(kept, m)
		case inPlace(m) && !inPlace(kept[i]):
			kept[i] = m
		}
	}
	return kept
}

// ownCgroups reads the groups this process is in, by controller list; the unified one is at "".
func ownCgroups(path string) (map[string]string, error) {
	b, err := os.ReadFile(path)
	if err != nil {
		return nil, fmt.Errorf("find own cgroups: %w", err)
	}
	own := map[string]string{}
	for line := range strings.Lines(string(b)) {
		if f := strings.SplitN(strings.TrimSuffix(line, "\n"), ":", 3); len(f) == 3 {
			own[f[1]] = f[2]
		}
	}
	return own, nil
}

func ownPath(own map[string]string, options []string) (string, bool) {
	for controllers, path := range own {
		if first, _, _ := strings.Cut(controllers, ","); first != "" && slices.Contains(options, first) {
			return path, true
		}
	}
	return "", false
}
