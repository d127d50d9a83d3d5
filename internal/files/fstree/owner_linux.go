package fstree

import (
	"io/fs"
	"path/filepath"
	"runtime"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

// OwnerOf returns the owner of a file.
func OwnerOf(info fs.FileInfo) Owner {
	s := info.Sys().(*syscall.Stat_t)
	return Owner{int(s.Uid), int(s.Gid)}
}

// ProtocolOf returns the protocol of the file system that contains path, or NoProtocol after an error.
func ProtocolOf(path string) Protocol {
	var disk unix.Statfs_t
	switch err := RetryInterrupted(func() error { return unix.Statfs(path, &disk) }); {
	case err == unix.EACCES && filepath.Dir(path) != path: // the server denies a directory above it
		return ProtocolOf(filepath.Dir(path))
	case err != nil:
		return NoProtocol
	}
	switch uint32(disk.Type) {
	case unix.NFS_SUPER_MAGIC:
		return NFS
	case unix.CIFS_SUPER_MAGIC, unix.SMB2_SUPER_MAGIC:
		return SMB
	}
	return NoProtocol
}

// Do calls op on a thread that file servers take for the owner, and whose new files belong to the
// owner. The thread keeps its privileges on this host. Goroutines that op starts are not affected,
// and neither is a process without root.
func (o Owner) Do(op func() error) error {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	// A change of the IDs clears the thread's capabilities for files, and its parent-death signal.
	header, capabilities := unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}, [2]unix.CapUserData{}
	if err := unix.Capget(&header, &capabilities[0]); err != nil {
		return err
	}
	var signal int32
	unix.RawSyscall(unix.SYS_PRCTL, unix.PR_GET_PDEATHSIG, uintptr(unsafe.Pointer(&signal)), 0)
	become := func(next Owner) (previous Owner) { // the IDs stay if the change is not permitted
		previous.GID, _ = unix.SetfsgidRetGid(next.GID)
		previous.UID, _ = unix.SetfsuidRetUid(next.UID)
		_ = unix.Capset(&header, &capabilities[0]) // without them, op fails
		_ = unix.Prctl(unix.PR_SET_PDEATHSIG, uintptr(signal), 0, 0, 0)
		return previous
	}
	defer become(become(o))
	return op()
}
