// This file describes a deployment of the same project in Docker Engine, which a plan can take over.

package project

// DockerDeployment is what Docker Engine has of a project.
type DockerDeployment struct {
	Containers []DockerContainer
	// Volumes has, by name, the containers' and the requested volumes that are plain directories.
	Volumes map[string]DockerVolume
}

// DockerContainer is a container that Docker Compose has created.
type DockerContainer struct {
	ID, Name string
	Service  string
	Number   int    // of its replica, from 1; 0 for that of `run`
	Dir      string // of the project
	Running  bool
	// RestartsAlways means that it starts with Docker Engine, even if it was stopped.
	RestartsAlways bool
	Volumes        map[string]string // names, by their path in the container
}

// IsLive reports whether the container runs, or will by itself.
func (c DockerContainer) IsLive() bool { return c.Running || c.RestartsAlways }

// DockerVolume is a volume of Docker Engine.
type DockerVolume struct {
	Dir        string
	Empty      bool
	Unreadable string   // why this process cannot read Dir, or ""
	Writers    []string // the running containers of other projects that write to it
}

// Import is a volume's initial content from Docker Engine.
type Import struct {
	From string // the name of Docker's volume
	Done bool   `json:",omitempty"`
	// Stamp identifies the state of Docker's volume that was copied, or that the user has chosen to ignore.
	Stamp string `json:",omitempty"`
	// Hash identifies the content of that state. It is "" for a copy by version 0.4.0.
	Hash string `json:",omitempty"`
}
