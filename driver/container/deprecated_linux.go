package container

import "syscall"

// Enclose is the former name of [Isolation.CreateContainer].
//
// Deprecated: Use [Isolation.CreateContainer].
func (v Isolation) Enclose(p Program, attr *syscall.ProcAttr) (*Launcher, error) {
	return v.CreateContainer(p, attr)
}

// HasNames is the former name of [Isolation.HasDNSFiles].
//
// Deprecated: Use [Isolation.HasDNSFiles].
func (v Isolation) HasNames() bool {
	return v.HasDNSFiles()
}

// Begun is the former name of [Launcher.WaitStarted].
//
// Deprecated: Use [Launcher.WaitStarted].
func (l *Launcher) Begun() error {
	return l.WaitStarted()
}

// Entry is the former name of [Launcher].
//
// Deprecated: Use [Launcher].
type Entry = Launcher

// Apart is the former name of [OnLockedThread].
//
// Deprecated: Use [OnLockedThread].
func Apart(f func()) {
	OnLockedThread(f)
}

// Furnish is the former name of [Isolate].
//
// Deprecated: Use [Isolate].
func Furnish(v Isolation, noNewPrivs bool) error {
	return Isolate(v, noNewPrivs)
}

// Renew is the former name of [RemountDNSFiles].
//
// Deprecated: Use [RemountDNSFiles].
func Renew(pid int, v Isolation) (err error) {
	return RemountDNSFiles(pid, v)
}

// NameFolders is the former name of [DNSFileDirs].
//
// Deprecated: Use [DNSFileDirs].
func NameFolders() []string {
	return DNSFileDirs()
}
