// This file checks and sets up what all resources of a host share.

package drbd

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"

	"golang.org/x/sys/unix"
)

const (
	runDir      = "/run/cluster-drbd"
	handlerFile = runDir + "/handler"
	ownerFile   = runDir + "/owner"
	mountsDir   = runDir + "/mounts"

	handlerParameter = "/sys/module/drbd/parameters/usermode_helper"
	defaultHandler   = "/sbin/drbdadm"
)

// handlerScript uses only shell builtins. Its second argument is the resource for fence-peer, and
// otherwise "minor-N". Status 4 tells DRBD that the peer is outdated.
const handlerScript = `#!/bin/sh
case $1 in
fence-peer)
	[ -e "${0%/*}/$2.permit" ] && exit 4
	exit 1 ;;
split-brain)
	true >"${0%/*}/$2.split-brain" ;;
esac
exit 0
`

// Probe returns the DRBD version, or an error with the remedy if the host cannot hold replicas. owner
// is the agent's replica directory. It loads no module and writes nothing.
func Probe(ctx context.Context, owner string) (version string, err error) {
	if os.Geteuid() != 0 {
		return "", errors.New("the agent does not run as root: run it as root")
	}
	for _, tool := range [][2]string{
		{"drbdsetup", "drbd-utils"}, {"drbdmeta", "drbd-utils"}, {"mkfs.ext4", "e2fsprogs"}, {"resize2fs", "e2fsprogs"},
		{"e2fsck", "e2fsprogs"}, {"modprobe", "kmod"}, {"mount", "mount"}, {"dd", "coreutils"},
	} {
		if _, err := findTool(tool[0]); err != nil {
			return "", fmt.Errorf("%s is not installed: install the package %s", tool[0], tool[1])
		}
	}
	if version, err = moduleVersion(ctx, "drbd"); err != nil {
		return "", err
	}
	if !isSupported(version) {
		return "", fmt.Errorf("the drbd module has version %.20q, but only 8.4 is supported: remove drbd-dkms, or boot a kernel that has 8.4", version)
	}
	if _, err := moduleVersion(ctx, "loop"); err != nil {
		return "", err
	}
	if unix.Access("/sys/module", unix.W_OK) != nil {
		return "", errors.New("the agent cannot configure the kernel: run it directly on the host, not in a container")
	}
	return version, checkOwner("/", owner)
}

// installedModules caches the versions of the modules that modinfo has found, by name.
var installedModules sync.Map

func moduleVersion(ctx context.Context, name string) (string, error) {
	if exists("/sys/module/" + name) {
		return readText("/sys/module/" + name + "/version"), nil
	}
	if version, found := installedModules.Load(name); found {
		return version.(string), nil
	}
	version, err := run(ctx, nil, "modinfo", "-F", "version", name)
	if err != nil && ctx.Err() != nil {
		return "", fmt.Errorf("the search for the %s module has timed out: try again when the host is less busy", name)
	}
	if err != nil {
		return "", fmt.Errorf("the kernel has no %s module: install the distribution's standard kernel (on Ubuntu, linux-modules-extra)", name)
	}
	version = strings.TrimSpace(version)
	installedModules.Store(name, version)
	return version, nil
}

// checkOwner returns an error if something else manages DRBD on the host with that root directory.
func checkOwner(root, owner string) error {
	const remedy = "DRBD's handler setting is host-wide, so remove that setup or use another node"
	for _, pattern := range []string{"etc/drbd.d/*.res", "var/lib/linstor.d/*.res"} {
		if found, _ := filepath.Glob(filepath.Join(root, pattern)); len(found) > 0 {
			return fmt.Errorf("%s configures another DRBD resource: %s", found[0], remedy)
		}
	}
	devices, _ := filepath.Glob(filepath.Join(root, "sys/block/drbd*"))
	switch handler := readText(filepath.Join(root, handlerParameter)); {
	case handler == handlerFile:
	case handler != "" && handler != defaultHandler:
		return fmt.Errorf("another program has set DRBD's handler to %s: %s", handler, remedy)
	case len(devices) > 0:
		return fmt.Errorf("another program manages /dev/%s: %s", filepath.Base(devices[0]), remedy)
	}
	if other := readText(filepath.Join(root, ownerFile)); other != "" && other != owner {
		if replicas, _ := os.ReadDir(other); len(replicas)+len(devices) > 0 {
			return fmt.Errorf("another agent on this host has replicas in %s: only one agent per host can hold replicas", other)
		}
	}
	return nil
}

// Owned reports whether Setup has completed for owner since the module was loaded.
func Owned(owner string) bool {
	return readText(ownerFile) == owner && readText(handlerParameter) == handlerFile
}

// Setup loads the modules and installs the handler, unless that is done. Resources require it.
func Setup(ctx context.Context, owner string) error {
	if Owned(owner) {
		return nil
	}
	lock, err := acquire(ctx, runDir+".lock")
	if err != nil {
		return err
	}
	defer lock.Close()
	if Owned(owner) {
		return nil
	}
	if _, err := Probe(ctx, owner); err != nil {
		return err
	}
	if _, err := run(ctx, lock, "modprobe", "-a", "drbd", "loop"); err != nil {
		return err
	}
	if err := checkOwner("/", owner); err != nil { // modprobe.d can set a handler
		return err
	}
	if !exists(mountsDir) { // /run itself may be mounted noexec, or fill up
		if err := os.MkdirAll(runDir, 0o711); err != nil {
			return err
		}
		if err := unix.Mount("tmpfs", runDir, "tmpfs", unix.MS_NOSUID|unix.MS_NODEV, "mode=0711,size=16m"); err != nil {
			return fmt.Errorf("mount %s: %w", runDir, err)
		}
	}
	err = errors.Join(os.MkdirAll(mountsDir, 0o711), os.WriteFile(handlerFile, []byte(handlerScript), 0o700), os.WriteFile(ownerFile, []byte(owner), 0o600))
	if err != nil {
		return err
	}
	return os.WriteFile(handlerParameter, []byte(handlerFile), 0)
}

// Resources returns the resources of replicas that are up. It requires Setup.
func Resources(ctx context.Context) (all []Resource, err error) {
	output, err := run(ctx, nil, "drbdsetup", "events2", "all", "--now")
	if err != nil {
		return nil, err
	}
	byName, err := parseStatus(output)
	for name, status := range byName {
		if strings.HasPrefix(name, resourcePrefix) {
			all = append(all, Resource{name, status.Minor})
		}
	}
	return all, err
}

// Watch calls changed with the name of each resource whose state changes, until ctx is done or
// drbdsetup fails. It requires Setup.
func Watch(ctx context.Context, changed func(resource string)) error {
	path, err := findTool("drbdsetup")
	if err != nil {
		return err
	}
	cmd := exec.CommandContext(ctx, path, "events2", "all")
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	events, err := cmd.StdoutPipe()
	if err != nil {
		return err
	}
	if err := cmd.Start(); err != nil {
		return err
	}
	for lines := bufio.NewScanner(events); lines.Scan(); {
		if words := strings.Fields(lines.Text()); len(words) > 2 {
			changed(strings.TrimPrefix(words[2], "name:"))
		}
	}
	return cmd.Wait()
}
