// This file creates the cgroups of tasks, and sets their CPU and memory limits.

package cgroup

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

	"github.com/cluster/cluster/driver/container"
)

// Manager manages one parent cgroup in each mounted hierarchy, with a child per task. The
// unified hierarchy (cgroup v2, alone or alongside v1) tracks and kills processes. Each controller
// is used wherever it is mounted.
type Manager struct {
	unified         string        // the parent in the unified hierarchy, or ""
	v1              []v1Hierarchy // the v1 hierarchies that tasks are placed in
	devices         v1Hierarchy   // the v1 devices hierarchy, if any; see AllowDevices
	cpuset          string        // this process's v1 cpuset cgroup, if any; Java ignores all limits unless it sees one
	preferDelegated bool          // create unified inside the starting cgroup, if that is delegated
	limitsReset     bool          // a controller was newly enabled, so existing cgroups have lost its limits
	outsideUnit     bool          // unified is outside the systemd unit that this process started in
	enabled         []string      // the v2 controllers that task cgroups have
	reason          string        // why a feature is unavailable
	createFlag      int           // os.O_CREATE in tests with a fake cgroup file system
}

// v1Hierarchy is one mounted cgroup v1 hierarchy.
type v1Hierarchy struct {
	controllers []string
	home        string // the supervisor's own cgroup
	parent      string // the parent of the tasks' cgroups
}

// cgroupMount is a cgroup entry of /proc/self/mountinfo.
type cgroupMount struct {
	root, point string
	v2          bool
	options     []string // superblock options, which include the controllers
}

// dirOf returns the directory of a cgroup, given its path in /proc/PID/cgroup.
func (m cgroupMount) dirOf(path string) string {
	return filepath.Join(m.point, strings.TrimPrefix(path, strings.TrimSuffix(m.root, "/")))
}

// AgentName is the name of the agent's cgroup, a sibling of the tasks' cgroups. No task can have
// this name.
const AgentName = "agent"

// Limits are the resource limits of a cgroup. A zero field sets no limit.
type Limits struct {
	CPUShares   int64 // relative weight
	CPUQuota    int64 // microseconds of CPU time per CPUPeriod
	CPUPeriod   int64 // microseconds; required with CPUQuota
	MemoryLimit int64 // bytes
	MemoryLow   int64 // bytes protected from reclaim, if possible
	PidsLimit   int64 // processes and threads
}

// Open creates the parent cgroups with the given name. With preferDelegated, the v2 parent is
// created inside this process's cgroup if systemd has delegated that. The manager is nil if this
// process cannot create cgroups. The string explains why that or another feature is unavailable.
func Open(name string, preferDelegated bool) (*Manager, string) {
	return openCgroups("/proc", name, preferDelegated, 0)
}

// openCgroups implements Open. Tests pass a fake proc directory and os.O_CREATE.
func openCgroups(proc, name string, inside bool, create int) (*Manager, string) {
	mounts, err := cgroupMounts(filepath.Join(proc, "self/mountinfo"))
	if err != nil {
		return nil, err.Error()
	}
	own, err := ReadMembership(filepath.Join(proc, "self/cgroup"))
	if err != nil {
		return nil, err.Error()
	}
	c := &Manager{createFlag: create, preferDelegated: inside}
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
			h.home = m.dirOf(path)
		}
		if _, err := os.Stat(h.home); err != nil {
			h.home = m.point
		}
		if !slices.ContainsFunc(m.options, isUsedV1Controller) {
			if h.hasController("cpuset") {
				c.cpuset = h.home
			}
			if h.hasController("devices") {
				c.devices = v1Hierarchy{home: h.home, parent: filepath.Join(m.point, name)}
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
			c.reason = err.Error() // the others are similar
		}
	}
	if !tracked {
		c.Close()
		c.reason = cmp.Or(c.reason, "no cgroups are mounted")
		return nil, c.reason
	}
	c.setCPUWeight(runtime.NumCPU())
	return c, c.reason
}

// setCPUWeight gives the agent and all tasks together the weight of one process per core. With the
// default weight they would count as a single process, and starve on a busy host. Errors are
// ignored, because this is not required to start.
func (m *Manager) setCPUWeight(cores int) {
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

// leafName is the cgroup for processes, mainly the supervisor, that must leave a cgroup so that it
// can delegate controllers: cgroup v2 allows processes only in leaves. A systemd unit with
// DelegateSubgroup=supervisor (systemd 254) starts the supervisor there. Without that setting, a
// restart would fail to place a process in the unit's cgroup.
const leafName = "supervisor"

// openUnified creates the parent cgroup in the first of these places that applies:
//
//   - next to the current cgroup, if that is the leaf;
//   - below the current cgroup, if its unit expects that (see cluster-tasks.service; in other units
//     the next supervisor could not be placed there);
//   - at the root of the hierarchy;
//   - below the current cgroup, if the root is not writable and the cgroup is delegated.
//
// If tasks are at the root, outside the unit, the agent stays in the supervisor's cgroup, because
// systemd identifies a unit by its cgroup.
func (m *Manager) openUnified(mnt cgroupMount, own, name string) error {
	home := mnt.dirOf(own)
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
		m.enable(parent, own, limitControllers...)
		return nil
	}
	return first
}

// isDelegated reports whether systemd has delegated the cgroup.
func isDelegated(group string) bool {
	var value [8]byte
	for _, name := range []string{"user.delegate", "trusted.delegate"} {
		if n, err := unix.Getxattr(group, name, value[:]); err == nil && string(value[:n]) == "1" {
			return true
		}
	}
	return false
}

// enable enables controllers in the subtrees of parent and own. It skips controllers that are
// unavailable, for example because v1 uses them, or not permitted.
func (m *Manager) enable(parent, own string, wanted ...string) {
	available, _ := os.ReadFile(filepath.Join(parent, "cgroup.controllers"))
	before, _ := os.ReadFile(filepath.Join(own, "cgroup.subtree_control"))
	names := slices.DeleteFunc(strings.Fields(string(available)), func(name string) bool { return !slices.Contains(wanted, name) })
	if len(names) == 0 {
		return
	}
	// A cgroup with processes cannot delegate the memory controller. It can delegate cpu, but then
	// becomes threaded, and no process can start below it. Only the root cgroup, which has no
	// cgroup.type, is exempt.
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

// moveProcessesToLeaf moves the processes of a delegated cgroup into its leaf.
func (m *Manager) moveProcessesToLeaf(dir string) error {
	leaf := filepath.Join(dir, leafName)
	for range 10 { // a process may fork while it is being moved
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

// UnifiedParent returns the parent cgroup's directory in the unified hierarchy, or "".
func (m *Manager) UnifiedParent() string { return m.unified }

// IsOutsideUnit reports whether the parent cgroup is outside this process's systemd unit.
func (m *Manager) IsOutsideUnit() bool { return m.outsideUnit }

// LimitsWereReset reports whether Open newly enabled a controller, so that existing cgroups have
// lost its limits.
func (m *Manager) LimitsWereReset() bool { return m.limitsReset }

// Controllers returns the sorted controllers that task cgroups have.
func (m *Manager) Controllers() []string {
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

// Close removes the parent cgroups, unless a task or the agent is still in them.
func (m *Manager) Close() {
	ctx, cancel := context.WithTimeout(context.Background(), 100*time.Millisecond)
	defer cancel()
	_ = m.Group(AgentName).Remove(ctx) // the next supervisor's agent may be using it
	if m.unified != "" {
		unix.Rmdir(m.unified)
	}
	for _, h := range m.v1 {
		unix.Rmdir(h.parent)
	}
	if m.devices.parent != "" {
		unix.Rmdir(m.devices.parent)
	}
}

// ensureDir creates a directory, or verifies that the existing one is writable.
func ensureDir(path string) error {
	err := os.Mkdir(path, 0o755)
	if errors.Is(err, fs.ErrExist) {
		return unix.Access(path, unix.W_OK)
	}
	return err
}

// Group is one task's cgroup, in all hierarchies.
type Group struct {
	manager *Manager
	name    string
}

// Group returns the cgroup with this name, without creating it.
func (m *Manager) Group(name string) *Group {
	return &Group{manager: m, name: name}
}

// WithUnifiedParent returns the manager for a task that was started under another unified parent.
// That happens when a supervisor is first run by hand and later as a service.
func (m *Manager) WithUnifiedParent(unified string) *Manager {
	if unified == m.unified {
		return m
	}
	moved := *m
	moved.unified = unified
	return &moved
}

// UnifiedDir returns the cgroup's directory in the unified hierarchy, or "".
func (g *Group) UnifiedDir() string {
	if g.manager.unified == "" {
		return ""
	}
	return filepath.Join(g.manager.unified, g.name)
}

// v1Dir returns the cgroup's directory in a controller's v1 hierarchy, or "".
func (g *Group) v1Dir(controller string) string {
	for _, h := range g.manager.v1 {
		if h.hasController(controller) {
			return filepath.Join(h.parent, g.name)
		}
	}
	return ""
}

// Create creates the cgroup and sets its limits. It fails if a limit cannot be set, because a task
// must not run without its limits.
func (g *Group) Create(s Limits) error {
	if g.manager.unified != "" {
		if err := ensureDir(g.UnifiedDir()); err != nil {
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

// ReapplyLimits sets as many limits of an existing cgroup as possible.
func (g *Group) ReapplyLimits(s Limits) (err error) {
	for _, l := range g.limitFiles(s) {
		err = errors.Join(err, g.writeLimit(l))
	}
	return err
}

type limitFile struct {
	path, value string
	optional    bool // not every kernel has it
}

func (g *Group) writeLimit(l limitFile) error {
	err := g.manager.write(l.path, l.value)
	if l.optional && errors.Is(err, fs.ErrNotExist) { // for example, without swap accounting
		return nil
	}
	return err
}

// limitFiles returns the control files to write for a task's limits. Limits of unavailable
// controllers are skipped.
func (g *Group) limitFiles(s Limits) []limitFile {
	var all []limitFile
	add := func(dir, file string, value string) {
		all = append(all, limitFile{path: filepath.Join(dir, file), value: value})
	}
	number := func(n int64) string { return strconv.FormatInt(n, 10) }
	shares := min(max(s.CPUShares, 2), 262_144)
	quota := max(s.CPUQuota, 1000) // the kernel's minimum

	if dir := g.v1Dir("cpu"); dir != "" {
		if s.CPUShares > 0 {
			add(dir, "cpu.shares", number(shares))
		}
		if s.CPUQuota > 0 {
			add(dir, "cpu.cfs_period_us", number(s.CPUPeriod))
			add(dir, "cpu.cfs_quota_us", number(quota))
		}
	} else if g.manager.hasController("cpu") {
		if s.CPUShares > 0 {
			add(g.UnifiedDir(), "cpu.weight", number(1+(shares-2)*9999/262_142))
		}
		if s.CPUQuota > 0 {
			add(g.UnifiedDir(), "cpu.max", number(quota)+" "+number(s.CPUPeriod))
		}
	}
	if s.MemoryLimit > 0 { // no swap: a task over its limit is killed instead of slowing down the host
		if dir := g.v1Dir("memory"); dir != "" {
			add(dir, "memory.limit_in_bytes", number(s.MemoryLimit))
			add(dir, "memory.memsw.limit_in_bytes", number(s.MemoryLimit)) // memory plus swap
			all[len(all)-1].optional = true
		} else if g.manager.hasController("memory") {
			add(g.UnifiedDir(), "memory.max", number(s.MemoryLimit))
			add(g.UnifiedDir(), "memory.swap.max", "0")
			all[len(all)-1].optional = true
		}
	}
	if s.MemoryLow > 0 {
		if dir := g.v1Dir("memory"); dir != "" {
			add(dir, "memory.soft_limit_in_bytes", number(s.MemoryLow))
			all[len(all)-1].optional = true
		} else if g.manager.hasController("memory") {
			add(g.UnifiedDir(), "memory.low", number(s.MemoryLow)) // effective only up to the ancestors' memory.low, which defaults to 0
			all[len(all)-1].optional = true
		}
	}
	if s.PidsLimit > 0 {
		if dir := g.v1Dir("pids"); dir != "" {
			add(dir, "pids.max", number(s.PidsLimit))
		} else if g.manager.hasController("pids") {
			add(g.UnifiedDir(), "pids.max", number(s.PidsLimit))
		}
	}
	return all
}

func (m *Manager) hasController(controller string) bool {
	return slices.Contains(m.enabled, controller)
}

// v1Hierarchies returns the v1 hierarchies that the cgroup is in.
func (g *Group) v1Hierarchies() []v1Hierarchy {
	if !g.hasV1DeviceRules() {
		return g.manager.v1
	}
	return append(slices.Clip(g.manager.v1), g.manager.devices)
}

// EnterThread moves the calling thread into the v1 cgroups, so that its children start there.
// Moving a single thread is cheap, because it does not stop the others.
func (g *Group) EnterThread() error {
	for _, h := range g.v1Hierarchies() {
		if err := g.manager.write(filepath.Join(h.parent, g.name, "tasks"), "0"); err != nil {
			return fmt.Errorf("enter cgroup: %w", err)
		}
	}
	return nil
}

// LeaveThread moves the calling thread back to the supervisor's cgroups.
func (g *Group) LeaveThread() {
	for _, h := range g.v1Hierarchies() {
		g.manager.write(filepath.Join(h.home, "tasks"), "0")
	}
}

// SetCloneTarget makes attr fork into the v2 cgroup. The caller closes the descriptor after the
// fork. It is -1 without a unified hierarchy.
func (g *Group) SetCloneTarget(attr *syscall.SysProcAttr) (int, error) {
	if g.manager.unified == "" {
		return -1, nil
	}
	fd, err := unix.Open(g.UnifiedDir(), unix.O_PATH|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		return -1, fmt.Errorf("open cgroup: %w", err)
	}
	attr.UseCgroupFD, attr.CgroupFD = true, fd
	return fd, nil
}

// cgroupMounts reads the mounted hierarchies from a mountinfo file.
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

// dedupeMounts keeps one mount per hierarchy: the one under /sys/fs/cgroup, or else the first.
// Other mounts often belong to a chroot and may disappear with it.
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

// ReadMembership parses /proc/PID/cgroup into paths by controller list. The unified hierarchy has the
// key "".
func ReadMembership(path string) (map[string]string, error) {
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

// ContainerMounts returns the cgroup's directories and their mount points in a container.
func (g *Group) ContainerMounts() []container.Mount {
	if len(g.manager.v1) == 0 {
		return []container.Mount{{Source: g.UnifiedDir()}}
	}
	var all []container.Mount
	for _, h := range g.manager.v1 {
		for _, name := range h.controllers { // also includes other mount options
			if isUsedV1Controller(name) {
				all = append(all, container.Mount{Source: filepath.Join(h.parent, g.name), Target: name})
			}
		}
	}
	if g.manager.cpuset != "" {
		all = append(all, container.Mount{Source: g.manager.cpuset, Target: "cpuset"})
	}
	return all
}
