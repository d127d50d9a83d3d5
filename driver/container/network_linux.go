// This file joins network namespaces and mounts a task's DNS files.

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

// NetworksSupported returns nil if this process can start tasks in allocation networks. The result
// is cached. It is safe for concurrent use.
func NetworksSupported() error { return checkNetworkSupport() }

var checkNetworkSupport = sync.OnceValue(func() (err error) {
	OnLockedThread(func() {
		own := fmt.Sprintf("/proc/self/task/%d/ns/net", unix.Gettid())
		if err = errors.Join((Network{Namespace: own, Hostname: "x"}).join(), unshareMounts()); err != nil {
			err = fmt.Errorf("tasks outside containers cannot join a network namespace: run the agent as root and not in a container: %w", err)
		}
	})
	return err
})

// joinNamespace moves this thread into the namespace that is mounted on a file.
func joinNamespace(path string, kind int) error {
	fd, err := unix.Open(path, unix.O_RDONLY|unix.O_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer unix.Close(fd)
	if err = unix.Setns(fd, kind); err == unix.EINVAL { // the file exists, but no namespace is mounted on it
		return errors.New("it no longer exists and must be recreated")
	}
	return err
}

// join moves this thread into the network namespace and sets its host name.
func (n Network) join() error {
	if n.Namespace != "" {
		if err := joinNamespace(n.Namespace, unix.CLONE_NEWNET); err != nil {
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

// resolverSocketDirs hold the sockets of the host's name services. Resolver libraries try these
// first, and would get the host's results.
var resolverSocketDirs = []string{"/run/systemd/resolve", "/run/nscd"}

// hideHostResolvers hides the host's name services from this thread and its children, so that they
// use the task's DNS files.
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

// unmountNetNamespaces unmounts the network namespace files of all allocations in this thread's
// mount namespace. Where mounts are not shared, they would otherwise keep those networks alive as
// long as the task. The files are named by allocation ID.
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

// mountinfoUnescaper decodes the paths in /proc/PID/mountinfo.
var mountinfoUnescaper = strings.NewReplacer(`\040`, " ", `\011`, "\t", `\012`, "\n", `\134`, `\`)

// The DNS configuration files.
const hostsFile, resolvFile = "/etc/hosts", "/etc/resolv.conf"

// dnsMounts returns the mounts for the network's DNS files, except those that the task mounts
// itself.
func (v Isolation) dnsMounts() (all []Mount, err error) {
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

// HasDNSFiles reports whether the task has its own DNS files mounted over the host's, which
// [RemountDNSFiles] must maintain.
func (v Isolation) HasDNSFiles() bool {
	return v.Box == nil && (v.Network.Hosts != "" || v.Network.Resolv != "")
}

// RemountDNSFiles remounts a task's DNS files. Replacing such a file on the host, as DHCP clients
// do, removes the mounts on it in all namespaces.
func RemountDNSFiles(pid int, v Isolation) (err error) {
	OnLockedThread(func() {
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

// DNSFileDirs returns the host directories in which DNS files may be replaced.
func DNSFileDirs() []string {
	dirs := []string{filepath.Dir(hostsFile)}
	for _, path := range []string{hostsFile, resolvFile} {
		if resolved, err := filepath.EvalSymlinks(path); err == nil && !slices.Contains(dirs, filepath.Dir(resolved)) {
			dirs = append(dirs, filepath.Dir(resolved))
		}
	}
	return dirs
}

// ensureMountPoint resolves path to an existing file. If path is a dangling symbolic link, as
// systemd's can be, it creates the target.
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
