// Package hosts tests the product on emulated hosts with Debian's stock kernel. `make test-hosts`
// runs it. The first run needs root and a Debian mirror, to build the cached systems.
//
// TestDebianHost boots a new host with systemd, cgroup v2 and AppArmor for each testscript file in
// testdata/debian. The script's files are copied to /root. The disk /dev/vdb has two packages:
// current.deb with this tree's binary, and released.deb with that of the last release. Scripts have
// these additional commands:
//
//	[!] run COMMAND…            run a command on the host, as root
//	eventually REGEXP COMMAND…  repeat a command until its standard output matches
//	reboot                      shut down cleanly, and boot again
//	power-cut                   stop the host at once
//	boot                        start the host after a power cut
//
// If a script needs another Debian package, add it to .ci/host-disk.
//
// TestARM64Host runs testdata/arm64/test.sh on an arm64 kernel with BusyBox.
package hosts
