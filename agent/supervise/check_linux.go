package supervise

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/driver/container"
)

// Check returns the error that starting the task would certainly produce on this host now. It
// starts nothing and needs no supervisor, but must run as the supervisor's user. If in doubt, it
// returns nil.
func Check(spec Spec) error {
	if err := spec.validate(); err != nil {
		return err
	}
	if spec.Box != nil {
		if err := errors.Join(container.Supported(), spec.Box.Check()); err != nil {
			return &TaskError{"start", spec.ID, err}
		}
		return nil
	}
	if len(spec.Mounts) > 0 {
		if err := container.MountsSupported(); err != nil {
			return &TaskError{"start", spec.ID, err}
		}
	}
	if spec.Network != (Network{}) {
		if err := container.NetworksSupported(); err != nil {
			return &TaskError{"start", spec.ID, err}
		}
	}
	spec.Dir = cmp.Or(spec.Dir, "/")
	cred, path, err := resolveCommand(spec, spec.Env)
	if err == nil {
		t := newExecCheck(spec, cred)
		if problem := t.findProblem(path); problem != nil {
			err = t.wrapProblem(path, problem)
		}
	}
	if err != nil {
		return &TaskError{"start", spec.ID, err}
	}
	return nil
}

// resolveCommand looks up the task's user and executable. Those of a container are resolved inside
// it.
func resolveCommand(spec Spec, env []string) (*syscall.Credential, string, error) {
	if spec.Box != nil {
		return nil, "", nil
	}
	cred, err := lookupCredential(spec.User)
	if err != nil {
		return nil, "", err
	}
	seen := spec.view()
	st, err := os.Stat(seen.HostPath(spec.Dir))
	if err == nil && !st.IsDir() {
		err = unix.ENOTDIR
	}
	if err != nil {
		return nil, "", fmt.Errorf("enter working directory %q: %w", spec.Dir, err)
	}
	path, err := lookPath(seen, spec.Command, spec.Dir, env)
	return cred, path, err
}
