package artifact

import (
	"fmt"
	"os/exec"

	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/driver/container"
)

// gitMountPoint is where git sees its repository. It exists on every host.
const gitMountPoint = "/tmp"

// startGit starts a command from [gitRunner.command]. If it runs as another user, that user may be
// unable to traverse the allocation directory or its parents, and git needs absolute paths. The
// repository is then mounted at gitMountPoint, in a mount namespace that only git has.
func startGit(c *exec.Cmd) (err error) {
	if c.SysProcAttr.Credential == nil || container.MountsSupported() != nil {
		return c.Start()
	}
	container.OnLockedThread(func() {
		if err = mountPrivately(c.Dir, gitMountPoint); err != nil {
			err = fmt.Errorf("mount the repository: %w", err)
			return
		}
		c.Dir, c.Env = gitMountPoint, append(c.Env, "HOME="+gitMountPoint)
		err = c.Start()
	})
	return err
}

// mountPrivately bind-mounts a directory in a new mount namespace of the calling thread.
func mountPrivately(source, target string) error {
	if err := unix.Unshare(unix.CLONE_NEWNS); err != nil {
		return err
	}
	if err := unix.Mount("", "/", "", unix.MS_REC|unix.MS_SLAVE, ""); err != nil {
		return err
	}
	return unix.Mount(source, target, "", unix.MS_BIND, "")
}
