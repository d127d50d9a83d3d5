package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// backup compares a backup to a restic destination with plain restic, after 1 % of the files have changed
// and while a task writes to the volume. It needs restic, and 35 GB of disk space.
//
// It also shows the CPU time of the two steps that plain restic lacks: the agent's scans and copies, and
// the listing of the repository.
func (b *bench) backup(ctx context.Context) error {
	if _, err := exec.LookPath("restic"); err != nil {
		fmt.Println("backup   skipped: it needs restic")
		return nil
	}
	return errors.Join(b.backUpFiles(ctx, 1000, 10e6), b.backUpFiles(ctx, 100_000, 10e3))
}

func (b *bench) backUpFiles(ctx context.Context, count int, size int64) error {
	dir := filepath.Join(b.dir, "backup")
	defer os.RemoveAll(dir)
	if err := os.MkdirAll(dir+"/ours", 0o755); err != nil {
		return err
	}
	a, err := b.launch(ctx, "-dev", "-data-dir", dir+"/agent")
	if err != nil {
		return err
	}
	defer a.stop()
	v, err := a.createBusyVolume(ctx)
	if err != nil {
		return err
	}
	write := func(first, step int) (err error) {
		for i := first; i < count && err == nil; i += step {
			err = writeNoise(filepath.Join(v.HostPath, strconv.Itoa(i/100), strconv.Itoa(i)), size)
		}
		syscall.Sync()
		wait(2 * time.Second) // newer files are read again in the next backup
		return err
	}
	plain := func(args ...string) (time.Duration, error) {
		cmd := exec.CommandContext(ctx, "restic", append([]string{"-q", "-r", dir + "/plain", "--cache-dir", dir + "/cache"}, args...)...)
		cmd.Env = append(os.Environ(), "RESTIC_PASSWORD=bench")
		if out, err := cmd.CombinedOutput(); err != nil {
			return 0, fmt.Errorf("restic %s: %w: %s", args[0], err, out)
		}
		return cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime(), nil
	}
	var d api.DestinationConfig
	d.Format, d.Location, d.Password = api.FormatRestic, dir+"/ours", "bench"
	_, addErr := a.api.PutDestination(ctx, "ours", d, false)
	_, initErr := plain("init")
	if err := errors.Join(addErr, initErr, write(0, 1)); err != nil {
		return err
	}
	if _, err := a.api.SetBackupPolicy(ctx, &cluster.BackupPolicy{Destination: "ours"}); err != nil {
		return err
	}
	for v.Backup == nil {
		wait(time.Second)
		view, _, err := a.api.Volume(ctx, v.ID, api.Query{})
		if err != nil {
			return err
		}
		v = view.Volume
	}
	if _, err := plain("backup", v.HostPath); err != nil || v.Backup.Fault != "" {
		return fmt.Errorf("first backups: %v %s", err, v.Backup.Fault)
	}
	for round := range 3 {
		if err := write(round, 100); err != nil {
			return err
		}
		oursBefore, plainBefore := treeSize(dir+"/ours"), treeSize(dir+"/plain")
		op, cpu, used, err := a.measureBackup(ctx, v)
		plainCPU, plainErr := plain("backup", v.HostPath)
		listCPU, listErr := plain("snapshots", "--json", "--no-lock")
		if err := errors.Join(err, plainErr, listErr); err != nil {
			return err
		}
		stored, plainStored := treeSize(dir+"/ours")-oursBefore, treeSize(dir+"/plain")-plainBefore
		fmt.Printf("backup   %d files, %.0f GB: stored %.1f MB (restic %.1f), CPU %.2f s (restic %.2f; agent %.2f, listing %.2f), "+
			"temporary space %.1f %%, pause %v\n", count, float64(op.Bytes)/1e9, float64(stored)/1e6, float64(plainStored)/1e6,
			(cpu.own + cpu.children).Seconds(), plainCPU.Seconds(), cpu.own.Seconds(), listCPU.Seconds(),
			100*float64(used-stored)/float64(op.Bytes), op.Pause)
	}
	return nil
}

// createBusyVolume returns a volume in which a task keeps appending to a file.
func (a *agent) createBusyVolume(ctx context.Context) (*cluster.Volume, error) {
	if err := a.awaitReady(ctx); err != nil {
		return nil, err
	}
	made, err := a.api.CreateVolume(ctx, &cluster.Volume{Name: "data"})
	if err != nil {
		return nil, err
	}
	writer := task("/bin/sh", "-c", "while sleep 0.2; do date >>"+made.Volume.HostPath+"/log; done")
	writer["VolumeMounts"] = []any{map[string]any{"Volume": "data", "Destination": "local/data"}}
	job := map[string]any{"ID": "writer", "TaskGroups": []any{map[string]any{"Name": "group", "Tasks": []any{writer},
		"Volumes": map[string]any{"data": map[string]any{"Type": "host", "Source": "data"}}}}}
	if _, err := a.api.Put(ctx, "/v1/jobs", api.Query{}, map[string]any{"Job": job}, nil); err != nil {
		return nil, err
	}
	return made.Volume, a.awaitRunning(ctx, "writer", 1)
}

// measureBackup returns the CPU time of the agent and of restic, and the most disk space that was used.
func (a *agent) measureBackup(ctx context.Context, v *cluster.Volume) (op *api.VolumeOperation, cpu cpuTimes, used int64, err error) {
	processes, err := findProcesses(a.cmd.Process.Pid)
	if err != nil {
		return nil, cpu, 0, err
	}
	freeBytes := func() int64 {
		var disk syscall.Statfs_t
		_ = syscall.Statfs(v.HostPath, &disk)
		return int64(disk.Bavail) * int64(disk.Bsize)
	}
	sampling, stop := context.WithCancel(ctx)
	var sampler sync.WaitGroup
	defer sampler.Wait()
	defer stop()
	free, before := freeBytes(), readCPUTimes(processes[1:]) // the supervisor's children are the tasks
	var most int64
	sampler.Go(func() {
		for ; sampling.Err() == nil; wait(20 * time.Millisecond) {
			most = max(most, free-freeBytes())
		}
	})
	for op, err = a.api.CreateStoredBackup(ctx, v.ID); err == nil && op.Running(); op, err = a.api.VolumeOperation(ctx, v.ID) {
		wait(200 * time.Millisecond)
	}
	stop()
	sampler.Wait()
	if err == nil {
		err = op.Err()
	}
	after := readCPUTimes(processes[1:])
	return op, cpuTimes{after.own - before.own, after.children - before.children}, most, err
}

// cpuTimes has the CPU time of processes, and that of their children which have exited.
type cpuTimes struct{ own, children time.Duration }

func readCPUTimes(g processGroup) (total cpuTimes) {
	for _, p := range g {
		stat, _ := os.ReadFile(fmt.Sprintf("/proc/%d/stat", p))
		fields := strings.Fields(string(stat[strings.LastIndexByte(string(stat), ')')+1:]))
		for i, field := range fields[min(11, len(fields)):min(15, len(fields))] { // utime, stime, cutime, cstime
			ticks, _ := strconv.ParseInt(field, 10, 64)
			if used := time.Duration(ticks) * 10 * time.Millisecond; i < 2 {
				total.own += used
			} else {
				total.children += used
			}
		}
	}
	return total
}

func writeNoise(name string, size int64) error {
	if err := os.MkdirAll(filepath.Dir(name), 0o755); err != nil {
		return err
	}
	f, err := os.Create(name)
	if err != nil {
		return err
	}
	_, err = io.CopyN(f, rand.Reader, size)
	return errors.Join(err, f.Close())
}

func treeSize(dir string) (size int64) {
	_ = filepath.Walk(dir, func(_ string, info fs.FileInfo, err error) error {
		if err == nil && info.Mode().IsRegular() {
			size += info.Size()
		}
		return nil
	})
	return size
}
