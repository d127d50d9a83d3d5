// This file describes the container of a run.

package projectdriver

import (
	"path"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/driver/container"
	"github.com/cluster/cluster/driver/rawexec"
	"github.com/cluster/cluster/internal/project/syncjob"
)

// The task's user. The container has no passwd file.
const nobody, nobodyID = "65534:65534", 65534

const (
	memoryLimit = 1 << 30
	pidsLimit   = 512 // the binary starts only threads
	// oomScoreAdj makes the kernel kill a run before the services whose memory it has not reserved.
	oomScoreAdj = 500
)

// socketDir is where the task's secrets directory is mounted, which has only the task API socket. A
// mount of the socket itself would miss the one that a restarted agent creates.
const socketDir = "/run/cluster"

// newProcess returns the task's process. binary has the mounts of provideBinary.
func newProcess(t driver.Task, dir runDir, binary []container.Mount, tempLimit int64) rawexec.Process {
	empty := &container.Tmpfs{Size: 4096, Mode: 0o555}
	return rawexec.Process{
		ID: t.ID, Command: binaryPath, Args: syncjob.Command(), Dir: "/", User: nobody,
		Env: []string{ // Compose interpolates these, so nothing else of the task's environment is passed on
			"CLUSTER_ADDR=unix://" + path.Join(socketDir, cluster.TaskAPISocket),
			"CLUSTER_NAMESPACE=" + t.Namespace,
			"CLUSTER_TOKEN=" + t.Env["CLUSTER_TOKEN"],
			"HOME=" + syncjob.TempDir,
			"TMPDIR=" + syncjob.TempDir,
		},
		CPUShares: t.Resources.CPU, MemoryLimit: memoryLimit, PidsLimit: pidsLimit, OOMScoreAdj: oomScoreAdj,
		Stdout: rawexec.OutputOf(t, "stdout"), Stderr: rawexec.OutputOf(t, "stderr"),
		Network: driver.Network{Hostname: syncjob.TaskName},
		Box: &container.Spec{Root: dir.root(), ReadOnly: true, Offline: true, Locked: true, ShmSize: 1 << 20,
			Ulimits: map[string]container.Ulimit{"fsize": {Soft: tempLimit, Hard: tempLimit}, "core": {}}},
		Mounts: append([]container.Mount{
			{Source: dir.source(), Target: syncjob.SourceDir, ReadOnly: true},
			{Source: dir.temp(), Target: syncjob.TempDir},
			{Source: t.SecretsDir, Target: socketDir, ReadOnly: true},
			// The first hides the node's hardware. The runtime needs the others, because it masks them.
			{Target: "/sys", Tmpfs: empty},
			{Target: "/sys/firmware", Tmpfs: empty},
			{Target: "/sys/devices/virtual/powercap", Tmpfs: empty},
		}, binary...),
	}
}
