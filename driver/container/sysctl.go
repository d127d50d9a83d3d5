// This file decides which kernel parameters a container can set.

package container

import (
	"errors"
	"path"
	"strings"
)

// CheckSysctl returns an error unless the kernel parameter belongs to one of the container's own
// namespaces. Docker Engine applies the same rules.
func CheckSysctl(name string, hostNetwork, hostIPC bool) error {
	file := sysctlFile(name)
	ipc := strings.HasPrefix(file, "fs/mqueue/") || strings.HasPrefix(file, "kernel/shm") || strings.HasPrefix(file, "kernel/msg") || file == "kernel/sem"
	switch {
	case path.Clean("/"+file) != "/"+file:
		return errors.New("invalid name")
	case ipc && hostIPC:
		return errors.New("the task uses the host's IPC namespace: set the sysctl on the host")
	case strings.HasPrefix(file, "net/") && hostNetwork:
		return errors.New("the task uses the host network: use bridge mode for its group, or set the sysctl on the host")
	case ipc, file == "kernel/domainname", strings.HasPrefix(file, "net/"):
		return nil
	}
	return errors.New("it is not namespaced: set it on the host")
}

// sysctlFile returns the parameter's path below /proc/sys.
func sysctlFile(name string) string {
	if strings.Contains(name, "/") {
		return name
	}
	return strings.ReplaceAll(name, ".", "/")
}
