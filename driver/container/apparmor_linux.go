// This file applies an AppArmor profile to a container's processes.

package container

import (
	"strconv"

	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/internal/container/apparmor"
)

// withAppArmor adds the steps of enter, and then those that switch to the profile, unless that is
// "". The control file is opened first, in the host's /proc, which no task can cover with a mount.
//
// A built-in profile applies at once, so that it covers the init. Any other applies from the exec,
// as in Docker, because it need not allow the stub's remaining steps.
func (p *stubProgram) withAppArmor(profile string, enter func()) {
	if profile == "" {
		enter()
		return
	}
	attribute, command := "exec", "exec "+profile
	if apparmor.IsBuiltIn(profile) {
		attribute, command = "current", "changeprofile "+profile
	}
	desc := "apply AppArmor profile " + strconv.Quote(profile)
	file, fd := p.addString(apparmor.AttributePath("/proc/self", attribute)), p.addWords(0)
	p.call(desc, unix.SYS_OPENAT, 0, file, unix.O_WRONLY|unix.O_CLOEXEC).store = fd
	enter()
	callWithFD := func(number uintptr, args ...uintptr) {
		firstArg := p.argAddr(len(p.ops)+1, 0)
		p.callOptional(opCompute, fd, 0, ^uintptr(0)).store = firstArg
		p.call(desc, number, append([]uintptr{0}, args...)...)
	}
	callWithFD(unix.SYS_WRITE, p.addString(command), uintptr(len(command)))
	callWithFD(unix.SYS_CLOSE)
}

// execProfile returns the profile for a command in a running container. A container loses a
// built-in profile when the host unloads it, as aa-remove-unknown does.
func execProfile(profile, procDir string) string {
	if apparmor.IsBuiltIn(profile) && apparmor.IsUnconfined(procDir) {
		return ""
	}
	return profile
}
