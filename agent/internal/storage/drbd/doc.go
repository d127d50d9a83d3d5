// Package drbd runs the in-kernel DRBD 8.4 through drbd-utils, with the storage below a resource and
// the ext4 file system on it. It takes no decision about roles; see internal/storage/arbiter.
//
// What must not survive a reboot is on a tmpfs, so it does not depend on the data disk:
//
//	/run/cluster-drbd/handler		the script that the kernel calls
//	/run/cluster-drbd/owner		the replica directory of the agent that manages DRBD
//	/run/cluster-drbd/RESOURCE.*	its permit, locks and markers
//	/run/cluster-drbd/mounts/VOLUME	a mount point, which exists only while it is in use
//
// I/O on a suspended device blocks uninterruptibly, so child processes do it. Each child inherits a
// file lock, which orders it before the commands of a later agent. File system commands have a lock of
// their own, and never delay drbdsetup.
package drbd
