package container

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/cluster"
)

// Joins is nil if this process may start tasks in networks of their allocations. It is asked once, and is safe for use by many at a time.
func Joins() error { return checkNetworkSupport() }

var checkNetworkSupport = sync.OnceValue(func() (err error) {
	Apart(func() {
		own := fmt.Sprintf("/proc/self/task/%d/ns/net", unix.Gettid())
		if err = errors.Join((Network{Namespace: own, Hostname: "x"}).join(), unshareMounts()); err != nil {
			err = fmt.Errorf("tasks outside containers cannot join a network namespace: run the agent as root and not in a container: %w", err)
		}
	})
	return err
})

// join has this thread be in the network, and under its host name.
func (n Network) join() error {
	if n.Namespace != "" {
		fd, err := unix.Open(n.Namespace, unix.O_RDONLY|unix.O_CLOEXEC, 0)
		if err != nil {
			return fmt.Errorf("join the allocation's network %s: %w", n.Namespace, err)
		}
		defer unix.Close(fd)
		err = unix.Setns(fd, unix.CLONE_NEWNET)
		if err == unix.EINVAL { // the file is there, and what was mounted on it is not
			err = errors.New("it no longer exists and must be recreated")
		}
		if err != nil {
			return fmt.Errorf("join the allocation's network %s: %w", n.Namespace, err)
		}
	}
	if n.Hostname == "" {
		return nil
	}
	if limit := 64; len(n.Hostname) > limit {
		return fmt.Errorf("set host name %q: %d characters exceed the limit of %d", n.Hostname, len(n.Hostname), limit)
	}
	err := unix.Unshare(unix.CLONE_NEWUTS)
	if err == nil {
		err = unix.Sethostname([]byte(n.Hostname))
	}
	if err != nil {
		return fmt.Errorf("set host name %q: %w", n.Hostname, err)
	}
	return nil
}

// Where a machine has what tells names, beside files. Libraries ask there first, and would be given the machine's answers.
var resolverSocketDirs = []string{"/run/systemd/resolve", "/run/nscd"}

// hideHostResolvers closes other ways to find names than by files, for this thread and what it forks.
func (n Network) hideHostResolvers() error {
	if n.Resolv == "" {
		return nil
	}
	for _, dir := range resolverSocketDirs {
		if info, err := os.Stat(dir); err != nil || !info.IsDir() {
			continue
		}
		if err := unix.Mount("tmpfs", dir, "tmpfs", unix.MS_NOSUID|unix.MS_NODEV|unix.MS_NOEXEC, "size=64k,mode=0755"); err != nil {
			return fmt.Errorf("hide %s from a task in a network namespace: %w", dir, err)
		}
	}
	return nil
}

// unmountNetNamespaces unmounts the files of allocations' networks, for this thread and what it forks: the networks would stay for as long as the task, wherever
// mounts are not shared. Such a file has the allocation's ID for a name.
func unmountNetNamespaces() error {
	mounts, err := os.ReadFile(fmt.Sprintf("/proc/self/task/%d/mountinfo", unix.Gettid()))
	if err != nil {
		return fmt.Errorf("release network namespaces: %w", err)
	}
	for line := range strings.Lines(string(mounts)) {
		info, source, _ := strings.Cut(line, " - ")
		fields := strings.Fields(info)
		if !strings.HasPrefix(source, "nsfs ") || len(fields) < 5 {
			continue
		}
		path := mountinfoUnescaper.Replace(fields[4])
		if _, err := cluster.ParseID(filepath.Base(path)); err != nil {
			continue
		}
		if err := unix.Unmount(path, unix.MNT_DETACH); err != nil && err != unix.EINVAL && err != unix.ENOENT {
			return fmt.Errorf("release network namespace %s: %w", path, err)
		}
	}
	return nil
}

// mountinfoUnescaper reads paths as the kernel lists them.
var mountinfoUnescaper = strings.NewReplacer(`\040`, " ", `\011`, "\t", `\012`, "\n", `\134`, `\`)

// The files by which names are found.
const hostsFile, resolvFile = "/etc/hosts", "/etc/resolv.conf"

// dnsMounts are the network's files at their places, where the task is not to see others.
func (v View) dnsMounts() (all []Mount, err error) {
	for _, m := range []Mount{{Source: v.Network.Hosts, Target: hostsFile}, {Source: v.Network.Resolv, Target: resolvFile}} {
		if m.Source == "" || slices.ContainsFunc(v.Mounts, func(own Mount) bool { return own.Target == m.Target }) {
			continue
		}
		if m.Target, err = ensureMountPoint(m.Target); err != nil {
			return nil, err
		}
		all = append(all, m)
	}
	return all, nil
}

// HasNames reports whether the task finds names by files of its own in place of its machine's, which Renew keeps there.
func (v View) HasNames() bool {
	return v.Box == nil && (v.Network.Hosts != "" || v.Network.Resolv != "")
}

// Renew has a task see its own files for names again. Whoever replaces such a file of the machine, as DHCP clients do, takes away what was mounted
// on it in all namespaces.
func Renew(pid int, v View) (err error) {
	Apart(func() {
		if err = Join(pid, false); err != nil {
			return
		}
		var names []Mount
		if names, err = v.dnsMounts(); err != nil {
			return
		}
		err = mountAll(slices.DeleteFunc(names, func(m Mount) bool {
			own, err := os.Stat(m.Source)
			seen, err2 := os.Stat(m.Target)
			return err == nil && err2 == nil && os.SameFile(own, seen)
		}))
	})
	return err
}

// NameFolders are the folders of this machine in which files for names are replaced.
func NameFolders() []string {
	dirs := []string{filepath.Dir(hostsFile)}
	for _, path := range []string{hostsFile, resolvFile} {
		if resolved, err := filepath.EvalSymlinks(path); err == nil && !slices.Contains(dirs, filepath.Dir(resolved)) {
			dirs = append(dirs, filepath.Dir(resolved))
		}
	}
	return dirs
}

// ensureMountPoint is the file that a path means, which is there then. A link such as systemd's leads to where there is nothing any more, and one is made.
func ensureMountPoint(path string) (string, error) {
	resolved, err := filepath.EvalSymlinks(path)
	if err == nil || !errors.Is(err, fs.ErrNotExist) {
		return resolved, err
	}
	link, err := os.Readlink(path)
	if err != nil {
		return "", fmt.Errorf("mount the task's %s: the file does not exist on this host: create an empty one as a mount point", path)
	}
	if !filepath.IsAbs(link) {
		link = filepath.Join(filepath.Dir(path), link)
	}
	file, err := os.OpenFile(link, os.O_CREATE|os.O_RDONLY, 0o644)
	if err != nil {
		return "", fmt.Errorf("mount the task's %s, which is a symbolic link: %w", path, err)
	}
	return link, file.Close()
}
