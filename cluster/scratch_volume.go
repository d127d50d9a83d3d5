// This file defines scratch volumes, which the tasks of one allocation share.

package cluster

// ScratchVolume is an empty directory that any user can write to, like an emptyDir in Kubernetes. It
// survives restarts of tasks, and is deleted with the allocation.
type ScratchVolume struct {
	// Name is the name that volume_mount blocks use.
	Name string `hcl:"name,label"`
	// Memory keeps the files in a tmpfs instead of on the disk.
	Memory bool `hcl:"memory"`
	// SizeMB limits the size of the tmpfs, in MB. The default is the memory that the group may use.
	SizeMB int `hcl:"size"`
	// FSGroup is the group ID that owns the directory and its new files.
	FSGroup *int `hcl:"fs_group"`
}
