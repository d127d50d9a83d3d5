// Package apparmor defines and loads the AppArmor profiles of the built-in container runtime.
//
// A container needs a profile even if that denies nothing: when an unconfined process executes a
// file, the kernel applies the host's profile for that path, which was not written for the image.
//
// Docker's profile is not used, because it denies what a job can be granted, such as FUSE mounts.
package apparmor

// The built-in profiles.
const (
	// Default denies mounts, writes to kernel settings, and access to the host's processes.
	Default = "cluster-default"
	// Relaxed only keeps the host's profiles from applying.
	Relaxed = "cluster-relaxed"
)

// IsBuiltIn reports whether this package defines the profile.
func IsBuiltIn(name string) bool { return name == Default || name == Relaxed }

// In commonRules, "file" also makes every executed binary inherit the profile.
const (
	commonRules = `
  file,
  capability,
  network,
  unix,
  dbus,
`
	defaultRules = `
  signal (receive),
  signal (send) peer=` + Default + `,
  ptrace (readby, tracedby),
  ptrace (read, trace) peer=` + Default + `,
  deny /proc/{kcore,sysrq-trigger} w,
  deny /proc/{bus,fs,irq,sys}/** w,
  deny /sys/** w,
`
	relaxedRules = `
  signal,
  ptrace,
  mount,
  umount,
  pivot_root,
  change_profile,
`
)

// source returns the text of a built-in profile. pinABI keeps newer parsers from restricting what
// the rules do not mention, such as user namespaces; AppArmor 2 does not support it.
func source(name string, pinABI bool) string {
	header, rules := "", defaultRules
	if pinABI {
		header = "abi <abi/3.0>,\n"
	}
	if name == Relaxed {
		rules = relaxedRules
	}
	return header + "profile " + name + " flags=(attach_disconnected, mediate_deleted) {" + commonRules + rules + "}\n"
}
