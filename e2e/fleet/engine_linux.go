package fleet

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"syscall"
	"time"
)

// Engine starts a Docker engine in this host's network namespace, which later commands and agents
// use. It stops with the host, containers included. It has its own mount namespace.
func (n *Node) Engine(ctx context.Context) error {
	socket, pidfile, runtime := filepath.Join(n.Dir, "docker.sock"), filepath.Join(n.Dir, "docker.pid"), filepath.Join(n.Dir, "x")
	const maxSocketPath = 104 // containerd's limit, beyond which the engine never responds
	if longest := filepath.Join(runtime, "containerd", "containerd.sock.ttrpc"); len(longest) > maxSocketPath {
		return fmt.Errorf("start Docker engine of %s: %s is too long for a socket: shorten TMPDIR or the test's name", n.Name, longest)
	}
	if err := errors.Join(os.RemoveAll(pidfile), os.RemoveAll(runtime)); err != nil { // as a reboot clears /run
		return err
	}
	if err := shareMounts(n.Dir); err != nil { // the engine must see the agent's mounts
		return err
	}
	log, err := os.OpenFile(filepath.Join(n.Dir, "docker.log"), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	defer log.Close()
	args := []string{"--mount", "--propagation", "slave", "--", "dockerd",
		"--data-root", filepath.Join(n.Dir, "docker"), "--exec-root", runtime,
		"--pidfile", pidfile, "--host", "unix://" + socket,
		"--cgroup-parent", n.containerCgroup(), "--userland-proxy=false", "--insecure-registry", n.Address().String() + "/16"}
	if n.Address().Is6() { // otherwise containers have only IPv4
		args = append(args, "--ipv6", "--fixed-cidr-v6", "fd78::/64", "--experimental", "--ip6tables")
	}
	cmd := n.Command(context.Background(), "unshare", args...)
	cmd.Stdout, cmd.Stderr, cmd.Dir = log, log, n.Dir
	if err := cmd.Start(); err != nil {
		return fmt.Errorf("start Docker engine of %s: %w", n.Name, err)
	}
	end := make(chan struct{})
	n.mu.Lock()
	n.exited[cmd.Process.Pid], n.docker = end, "unix://"+socket
	n.mu.Unlock()
	n.watched.Go(func() {
		defer close(end)
		_ = cmd.Wait() // its log has the reason
	})
	return Wait(ctx, time.Minute, "Docker engine of "+n.Name, func(ctx context.Context) error {
		return n.Any(ctx, "docker", "version").Run()
	})
}

// containerCgroup returns the parent cgroup of the engine's containers.
func (n *Node) containerCgroup() string {
	sum := sha256.Sum256([]byte(n.Dir))
	return "/cluster-e2e-" + hex.EncodeToString(sum[:6])
}

// removeContainerCgroups removes the cgroups that a killed engine has left behind.
func (n *Node) removeContainerCgroups() {
	for _, top := range []string{"/sys/fs/cgroup/*", "/sys/fs/cgroup"} {
		groups, _ := filepath.Glob(top + n.containerCgroup())
		for _, group := range groups {
			_ = filepath.WalkDir(group, func(path string, entry fs.DirEntry, err error) error {
				if err == nil && entry.IsDir() && path != group {
					_ = syscall.Rmdir(path) // containers have no child cgroups
				}
				return nil
			})
			_ = syscall.Rmdir(group)
		}
	}
}

// Image builds an image from the host's shell, cat and sleep and the given programs, so that
// nothing is downloaded.
func (n *Node) Image(ctx context.Context, name string, programs ...string) error {
	script := `tar -ch $(ldd /bin/sh /bin/cat /bin/sleep | grep -o '/[^ :]*' | sort -u) "$@" 2>/dev/null | docker import - "$0"`
	cmd := n.Any(ctx, "sh", slices.Concat([]string{"-c", script, name}, programs)...)
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("build image: %w: %s", err, out)
	}
	return nil
}

// MissingEngine returns why a Docker engine cannot be started, or nil.
func MissingEngine() error {
	for _, program := range []string{"dockerd", "docker", "containerd", "iptables"} {
		if _, err := exec.LookPath(program); err != nil {
			return fmt.Errorf("binary %s not found", program)
		}
	}
	return nil
}
