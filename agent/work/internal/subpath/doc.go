// Package subpath pins a file or directory inside a volume, so that a driver can mount it by name.
//
// A task that writes to the volume can replace any part of a path with a symlink between a check and
// the driver's mount. So the path is opened once, confined to the volume, and that descriptor is
// bind-mounted at a place that only the agent can change. The pin is needed only until the task has
// started, because the task then has its own mount.
//
// A pin exposes the volume's data, so nothing here is ever removed recursively.
package subpath
