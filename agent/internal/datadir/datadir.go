// This file defines the layout of the data directory, and opens it.

package datadir

import (
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/files/atomicfile"
)

// formatVersion is the version of the directory layout that this binary reads and writes.
const formatVersion = 1

// Dir is the path of an agent's data directory. Its subdirectories have mode 0700. The exceptions
// are the allocation and volume directories and Dir itself, which have mode 0711 because tasks of
// other users must be able to traverse them.
type Dir string

// Server returns the directory of the server's Raft state and keys.
func (d Dir) Server() string { return filepath.Join(string(d), "server") }

// Identity returns the directory of the node's certificate and private key.
func (d Dir) Identity() string { return filepath.Join(string(d), "identity") }

// Gossip returns the directory of the gossip state.
func (d Dir) Gossip() string { return filepath.Join(string(d), "gossip") }

// Nodes returns the file that caches the addresses of other nodes.
func (d Dir) Nodes() string { return filepath.Join(string(d), "nodes.json") }

// Clock returns the file that stores the last known time.
func (d Dir) Clock() string { return filepath.Join(string(d), "clock.json") }

// Client returns the directory of the client's state.
func (d Dir) Client() string { return filepath.Join(string(d), "client") }

// Metrics returns the directory of the metrics history.
func (d Dir) Metrics() string { return filepath.Join(d.Client(), "metrics") }

// Allocs returns the parent of the allocation directories.
func (d Dir) Allocs() string { return filepath.Join(string(d), "alloc") }

// Volumes returns the parent of the volume directories.
func (d Dir) Volumes() string { return filepath.Join(string(d), "volumes") }

// Supervisor returns the supervisor's directory.
func (d Dir) Supervisor() string { return filepath.Join(string(d), "supervisor") }

// Networks returns the directory of the allocation network state.
func (d Dir) Networks() string { return filepath.Join(string(d), "networks") }

// Tunnel returns the directory of the WireGuard tunnel.
func (d Dir) Tunnel() string { return filepath.Join(string(d), "tunnel") }

// Ingress returns the directory of the ingress proxy.
func (d Dir) Ingress() string { return filepath.Join(string(d), "ingress") }

// Subnet returns the file that caches the node's subnet.
func (d Dir) Subnet() string { return filepath.Join(string(d), "subnet.json") }

// NATState returns the file that stores the public address of a node behind NAT.
func (d Dir) NATState() string { return filepath.Join(string(d), "hidden.json") }

// ServiceIPs returns the file that stores the virtual IPs of services.
func (d Dir) ServiceIPs() string { return filepath.Join(string(d), "services.json") }

// DeclaredServices returns the file that caches the service names in registered jobs.
func (d Dir) DeclaredServices() string { return filepath.Join(string(d), "declared-services.json") }

// NetworkPolicy returns the file that caches the network policy.
func (d Dir) NetworkPolicy() string { return filepath.Join(string(d), "service-rules.json") }

// Docker returns the directory of the Docker Engine driver.
func (d Dir) Docker() string { return filepath.Join(string(d), "docker") }

// Containers returns the directory of the built-in container runtime.
func (d Dir) Containers() string { return filepath.Join(string(d), "containers") }

// Builds returns the directory of image builds and their cache.
func (d Dir) Builds() string { return filepath.Join(string(d), "builds") }

// ProjectRuns returns the directory with the files of the project runs in progress.
func (d Dir) ProjectRuns() string { return filepath.Join(string(d), "project-runs") }

// Images returns the directory of pushed images.
func (d Dir) Images() string { return filepath.Join(string(d), "images") }

// StandbyImages returns the directory that records which images are kept for which jobs.
func (d Dir) StandbyImages() string { return filepath.Join(string(d), "standby-images") }

// ImageAccess returns the directory that records which namespaces and jobs may use the images that needed a registry login.
func (d Dir) ImageAccess() string { return filepath.Join(string(d), "image-access") }

// Engine returns the file that names the selected container engine.
func (d Dir) Engine() string { return filepath.Join(string(d), "engine") }

// EngineMigration returns the file that tracks a volume migration between container engines.
func (d Dir) EngineMigration() string { return filepath.Join(string(d), "engine-move.json") }

// JoinToken returns the file that holds the join token until the node has joined.
func (d Dir) JoinToken() string { return filepath.Join(string(d), "join-token") }

// Upgrade returns the file that records the latest upgrade.
func (d Dir) Upgrade() string { return filepath.Join(string(d), "upgrade.json") }

// AuditMark returns the file that holds the last index written to the audit log file.
func (d Dir) AuditMark() string { return filepath.Join(string(d), "change-log") }

// Socket returns the path of the API's Unix socket.
func (d Dir) Socket() string { return filepath.Join(string(d), "api.sock") }

// Driver returns the directory of a custom driver.
func (d Dir) Driver(name string) string { return filepath.Join(string(d), "drivers", name) }

// Format returns the file that holds the version of the directory layout.
func (d Dir) Format() string { return filepath.Join(string(d), "format") }

// NodeIDFile returns the file that holds the node's ID.
func (d Dir) NodeIDFile() string { return filepath.Join(string(d), "node-id") }

// originFile returns the file that records where the directory was when the node last ran.
func (d Dir) originFile() string { return filepath.Join(string(d), "place.json") }

// Open creates the directory if necessary. It rejects a directory with a newer format version.
func Open(path string) (Dir, error) {
	if err := os.MkdirAll(path, 0o711); err != nil {
		return "", fmt.Errorf("create data directory: %w: choose another with -data-dir", err)
	}
	info, err := os.Stat(path)
	if err == nil && info.Mode().Perm() != 0o711 { // only if needed, so that the agent can start on a read-only disk
		err = os.Chmod(path, 0o711)
	}
	if err != nil {
		return "", fmt.Errorf("open data directory: %w: choose another with -data-dir", err)
	}
	file := Dir(path).Format()
	text, err := os.ReadFile(file)
	if errors.Is(err, fs.ErrNotExist) || err == nil && strings.Trim(string(text), "\x00") == "" {
		return Dir(path), WriteFile(file, fmt.Sprintf("%d\n", formatVersion))
	}
	if err != nil {
		return "", fmt.Errorf("open data directory: %w: choose another with -data-dir", err)
	}
	format, err := strconv.Atoi(strings.TrimSpace(string(text)))
	switch {
	case err != nil || format < 1:
		return "", fmt.Errorf("open data directory: %s contains %.20q, which is not a format version: "+
			"run `%s`, or choose another directory with -data-dir", file, text, Dir(path).RepairCommand(""))
	case format > formatVersion:
		return "", fmt.Errorf("open data directory %s: it has format %d and this binary supports format %d: use the newer version that wrote it", path, format, formatVersion)
	}
	return Dir(path), nil
}

// RemoveLeftovers removes the temporary files of writes that a crash has interrupted. Only the agent may
// call it, before it writes to the directory.
func (d Dir) RemoveLeftovers() (err error) {
	for _, dir := range []string{string(d), d.Identity(), d.Server(), d.Ingress()} {
		err = errors.Join(err, atomicfile.RemoveLeftovers(dir))
	}
	return err
}

// RepairCommand returns the command line that repairs this directory, with additional flags.
func (d Dir) RepairCommand(flags string) string {
	return strings.TrimSpace("cluster node repair -data-dir " + cluster.ShellWord(string(d)) + " -yes " + flags)
}

// CheckRepairable returns an error unless d is a data directory, and not one of a newer format.
func (d Dir) CheckRepairable() error {
	text, _ := os.ReadFile(d.Format()) // it may be damaged too
	if format, _ := strconv.Atoi(strings.TrimSpace(string(text))); format > formatVersion {
		return fmt.Errorf("it has format %d: use the newer version that wrote it", format)
	}
	for _, path := range []string{d.Format(), d.NodeIDFile(), d.Identity()} {
		if _, err := os.Stat(path); !errors.Is(err, fs.ErrNotExist) {
			return nil
		}
	}
	return errors.New("no agent has used it: pass the agent's -data-dir or -config")
}

// NodeID returns the node's ID, which is generated at the first call.
func (d Dir) NodeID() (cluster.ID, error) {
	file := d.NodeIDFile()
	text, err := os.ReadFile(file)
	if errors.Is(err, fs.ErrNotExist) {
		var seed [16]byte
		rand.Read(seed[:])
		id := cluster.IDFrom(seed, 0)
		return id, WriteFile(file, id.String()+"\n")
	}
	if err != nil {
		return cluster.ID{}, fmt.Errorf("read node ID: %w", err)
	}
	id, err := cluster.ParseID(strings.TrimSpace(string(text)))
	if err != nil || id.IsZero() {
		return cluster.ID{}, fmt.Errorf("read node ID: %s is corrupt: stop the agent and run `cluster node repair`", file)
	}
	return id, nil
}

// WriteFile writes a file atomically.
func WriteFile(path, text string) error {
	if err := atomicfile.WriteConcurrent(path, []byte(text), atomicfile.SyncFile); err != nil {
		return fmt.Errorf("write data directory: %w: %s", err, WriteAdvice)
	}
	return nil
}

// WriteAdvice is the remedy in errors about a data directory that cannot be written.
const WriteAdvice = "make it writable and free up disk space, or choose another with -data-dir"
