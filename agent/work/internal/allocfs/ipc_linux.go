// This file creates the IPC namespace and the /dev/shm that the containers of a pod share.

package allocfs

import (
	"errors"
	"fmt"
	"os"

	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver/container"
)

// sharedMemory has the default size of container runtimes.
var sharedMemory = cluster.ScratchVolume{Name: ".shm", Memory: true, SizeMB: 64}

func (d Dir) ipcNamespace() string { return d.Scratch(".ipc") }

// CreateIPC returns the path of the allocation's IPC namespace and of its shared memory, and creates them
// unless that is done. open is as for CreateScratch. It is safe for concurrent use.
func (d Dir) CreateIPC(open bool) (namespace, shm string, err error) {
	if err := d.CreateScratch(sharedMemory, open); err != nil {
		return "", "", err
	}
	unlock, err := d.lockScratch()
	if err != nil {
		return "", "", err
	}
	defer unlock()
	if namespace = d.ipcNamespace(); !isNamespace(namespace) {
		err = mountNewIPCNamespace(namespace)
	}
	return namespace, d.Scratch(sharedMemory.Name), err
}

func isNamespace(path string) bool {
	var fs unix.Statfs_t
	return unix.Statfs(path, &fs) == nil && fs.Type == unix.NSFS_MAGIC
}

func mountNewIPCNamespace(path string) error {
	if err := os.WriteFile(path, nil, 0o600); err != nil {
		return err
	}
	var err error
	container.OnLockedThread(func() {
		if err = unix.Unshare(unix.CLONE_NEWIPC); err == nil {
			err = unix.Mount("/proc/thread-self/ns/ipc", path, "", unix.MS_BIND, "")
		}
	})
	if err != nil {
		return fmt.Errorf("create an IPC namespace: %w", err)
	}
	return nil
}

// RemoveIPC undoes CreateIPC, if that was called.
func (d Dir) RemoveIPC() error {
	err := d.UnmountScratch([]cluster.ScratchVolume{sharedMemory})
	if isNamespace(d.ipcNamespace()) {
		err = errors.Join(err, unix.Unmount(d.ipcNamespace(), unix.MNT_DETACH))
	}
	return err
}
