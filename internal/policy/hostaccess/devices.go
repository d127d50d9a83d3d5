// This file tells ordinary devices from those that give control of the host.

package hostaccess

import (
	"path"
	"slices"
	"strings"
)

const optionDevices = "devices"

// ordinaryDevices are patterns for the devices and directories in /dev that any task may use. Only
// root can create these names.
var ordinaryDevices = strings.Fields(`
	null zero full random urandom hwrng
	tty[A-Z]* ttymxc[0-9]* serial serial[0-9] rfcomm[0-9]* bus/usb usb hidraw[0-9]* lp[0-9]*
	dri kfd dxg nvidia* nvhost-* nvmap mali* accel apex_[0-9]* hailo[0-9]* rknpu
	snd dsp dsp[0-9]* video[0-9]* media[0-9]* v4l* vbi[0-9]* radio[0-9]* dvb cec[0-9]* lirc[0-9]*
	rga mpp_service dma_heap vchiq vcsm*
	net ppp fuse kvm vhost-net
	gpiochip[0-9]* gpiomem* i2c-[0-9]* spidev[0-9]* pps[0-9]*`)

// systemDevices are patterns for names in /dev that are refused without asking a node. The last line
// has those whose target a task or an unprivileged user can change after a check.
var systemDevices = strings.Fields(`
	[shv]d[a-z] [shv]d[a-z][0-9]* xvd* nvme* mmcblk* loop* nbd* dm-* md[0-9]* s[gr][0-9]* zd[0-9]*
	block disk mapper md zfs zvol mem kmem kmsg port cpu console tty[0-9]* input uinput watchdog*
	shm mqueue hugepages pts fd stdin stdout stderr`)

// devicePaths returns the host paths of a devices option, in Docker's or Podman's form.
func devicePaths(option any) (paths []string) {
	for _, block := range blocks(option) {
		paths = append(paths, texts(block["host_path"])...)
	}
	for _, mapping := range texts(option) {
		source, _, _ := strings.Cut(mapping, ":")
		paths = append(paths, source)
	}
	return paths
}

// nameInDev returns the path relative to /dev, or "" if it can lead elsewhere.
func nameInDev(file string) string {
	name, inDev := strings.CutPrefix(path.Clean(file), "/dev/")
	if !inDev || strings.Contains(file, "..") {
		return ""
	}
	return name
}

// matchesAny reports whether a pattern matches the relative path or a directory above it.
func matchesAny(patterns []string, name string) bool {
	for _, pattern := range patterns {
		depth := strings.Count(pattern, "/") + 1
		parts := strings.SplitN(name, "/", depth+1)
		if matched, _ := path.Match(pattern, strings.Join(parts[:min(depth, len(parts))], "/")); matched {
			return true
		}
	}
	return false
}

// isOrdinaryDevice excludes subdirectories of wildcard patterns, such as /dev/media1/movies: LVM
// names a directory in /dev after each volume group.
func isOrdinaryDevice(file string) bool {
	name := nameInDev(file)
	dir, _, nested := strings.Cut(name, "/")
	return matchesAny(ordinaryDevices, name) && (!nested || slices.Contains(ordinaryDirectories, dir))
}

var ordinaryDirectories = strings.Fields("accel bus dma_heap dri dvb net nvidia-caps serial snd usb v4l")

// isSystemDevice reports whether the path alone shows that it is not an ordinary device.
func isSystemDevice(file string) bool {
	name := nameInDev(file)
	return name == "" || matchesAny(systemDevices, name)
}

// LinksToOrdinaryDevice reports whether the use names a link to an ordinary device, as udev rules
// create them. resolve follows symbolic links on the host.
func (u Use) LinksToOrdinaryDevice(resolve func(string) (string, error)) (bool, error) {
	if u.Option != optionDevices || isSystemDevice(u.Value) {
		return false, nil
	}
	target, err := resolve(u.Value)
	return err == nil && isOrdinaryDevice(target), err
}
