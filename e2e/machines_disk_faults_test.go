package e2e

import (
	"fmt"
	"strconv"

	"github.com/cluster/cluster/e2e/fleet"
)

func (e *multiHostEnv) ext4(args []string) error { return e.mountDisk(fleet.NewDisk, args) }
func (e *multiHostEnv) xfs(args []string) error  { return e.mountDisk(fleet.NewXFSDisk, args) }

func (e *multiHostEnv) mountDisk(create func(dir, image string, mib int) (*fleet.Disk, error), args []string) error {
	mib, err := strconv.Atoi(args[1])
	if err != nil {
		return err
	}
	dir := e.ts.MkAbs(args[0])
	e.loopDisks[dir], err = create(dir, dir+".img", mib)
	return err
}

// loopDisk returns a disk that ext4 has mounted, or fails the script.
func (e *multiHostEnv) loopDisk(name string) *fleet.Disk {
	disk := e.loopDisks[e.ts.MkAbs(name)]
	if disk == nil {
		e.ts.Fatalf("%s is not a disk of the ext4 command", name)
	}
	return disk
}

func (e *multiHostEnv) failDisk(args []string) error {
	disk := e.loopDisk(args[0])
	switch args[1] {
	case "hung":
		e.ts.Defer(func() { _ = disk.Resume() }) // fails if the script has resumed it
		return disk.Hang()
	case "read-only":
		return disk.Abort()
	case "dead":
		return disk.Fail()
	}
	return fmt.Errorf("unknown disk fault %q", args[1])
}

func (e *multiHostEnv) resumeDisk(args []string) error { return e.loopDisk(args[0]).Resume() }
