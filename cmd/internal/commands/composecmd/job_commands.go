// This file implements `cluster job run`, `plan` and `validate` for a Compose file.

package composecmd

import (
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/cli/exitcode"
	"github.com/cluster/cluster/internal/project/composefile"
)

// RunFile is `job run` for a Compose file.
func RunFile(c *cli.Context, o composefile.Options) error {
	_, err := up(c, o, false)
	return err
}

// PlanFile is `job plan` for a Compose file.
func PlanFile(c *cli.Context, o composefile.Options) error {
	changes, err := up(c, o, true)
	if err == nil && changes {
		return &cli.ExitStatus{Status: exitcode.PlanChanges}
	}
	return err
}

// ValidateFile is `job validate` for a Compose file.
func ValidateFile(c *cli.Context, o composefile.Options) error {
	p, _, _, err := translateOffline(c, o)
	if err == nil {
		c.Out.Line("Project %q is valid. To check it against the cluster, run `cluster compose up --dry-run`", p.name)
	}
	return err
}
