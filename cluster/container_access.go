// This file defines what a node reports about the inside of a running container.

package cluster

import "io/fs"

// ContainerPath describes a file in a container.
type ContainerPath struct {
	Mode       fs.FileMode
	LinkTarget string `json:",omitempty"` // for a symbolic link, the absolute path that it resolves to
}

// ProcessTable lists processes as `ps -ef` does on their host. Each row has a value for each title.
type ProcessTable struct {
	Titles    []string
	Processes [][]string
}
