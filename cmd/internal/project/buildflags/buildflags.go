// Package buildflags defines the flags of the commands that build images.
package buildflags

import (
	"errors"
	"fmt"
	"math"
	"path/filepath"
	"strconv"
	"time"

	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/project/imagebuild"
	"github.com/cluster/cluster/server/api"
)

// ProgressFlag returns the flag that selects how [NewRunner] shows progress.
func ProgressFlag() cli.Flag {
	return &cli.StringFlag{Name: "progress", Usage: "progress `STYLE`: auto, plain, tty or quiet", Hidden: true}
}

// JobFlags returns the flags that JobRequest reads.
func JobFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringFlag{Name: "node-pool", Usage: "build on a node of `POOL`"},
		&cli.StringFlag{Name: "cpus", Usage: "limit RUN steps to `NUMBER` cores, such as 1.5"},
		&cli.StringFlag{Name: "memory", Aliases: []string{"m"}, Usage: "reserve `SIZE` of memory, such as 2g, and limit RUN steps to it"},
		&cli.StringFlag{Name: "memory-max", Usage: "limit RUN steps to `SIZE` of memory without reserving it (default: half of the node's)"},
		&cli.StringFlag{Name: "disk", Usage: "limit what a build writes to `SIZE` (default: 20g)"},
		&cli.DurationFlag{Name: "timeout", Usage: "stop a build after `DURATION` (default: 1h)"},
	}
}

// JobRequest returns the placement and limits of the build job, from [JobFlags].
func JobRequest(c *cli.Context) (job api.ImageBuildRequest, err error) {
	job.NodePool, job.Timeout = c.String("node-pool"), c.Duration("timeout")
	parseMemory := func(mb *int) func(string) error {
		return func(v string) (err error) {
			if *mb, err = imagebuild.ParseMB(v); err == nil && *mb < 10 {
				return errors.New("a task needs at least 10 MB: use a size such as 512m")
			}
			return err
		}
	}
	err = Parse(c, []Parser{
		{"disk", func(v string) (err error) { job.DiskMB, err = imagebuild.ParseMB(v); return err }},
		{"memory", parseMemory(&job.MemoryMB)}, {"memory-max", parseMemory(&job.MemoryMaxMB)},
		{"cpus", func(v string) error {
			cores, err := strconv.ParseFloat(v, 64)
			if err != nil || !(cores >= 0.01 && cores <= 1<<16) {
				return fmt.Errorf("%q is not a number of cores of at least 0.01: use one such as 1.5", cli.TruncateInput(v))
			}
			job.CPULimit = int(math.Round(cores * 100))
			return nil
		}},
	})
	return job, err
}

// Parser applies one value of a flag.
type Parser struct {
	Name  string
	Parse func(value string) error
}

// Parse calls each parser for every value of its flag, if that flag is set.
func Parse(c *cli.Context, flags []Parser) error {
	for _, flag := range flags {
		values := []string{c.String(flag.Name)}
		if _, single := c.Value(flag.Name).(string); !single {
			values = c.StringSlice(flag.Name)
		}
		for i := 0; i < len(values) && c.IsSet(flag.Name); i++ {
			if err := flag.Parse(values[i]); err != nil {
				return fmt.Errorf("read flag -%s: %w", flag.Name, err)
			}
		}
	}
	return nil
}

// NewRunner returns a runner that shows progress on standard error, and uses the user's cache
// directory.
func NewRunner(c *cli.Context, client *api.Client, namespace string) *imagebuild.Runner {
	_, terminal := c.App.Terminal()
	style := c.String("progress")
	runner := &imagebuild.Runner{Client: client, Namespace: namespace, Progress: &imagebuild.Progress{
		Out: c.App.Stderr, Now: time.Now, Quiet: c.Bool("quiet") || c.Bool("quiet-build") || style == "quiet", Terminal: terminal && style != "plain"}}
	if dir := c.App.Getenv("XDG_CACHE_HOME"); dir != "" {
		runner.CacheDir = filepath.Join(dir, "cluster", "build")
	} else if home := c.App.Getenv("HOME"); home != "" {
		runner.CacheDir = filepath.Join(home, ".cache", "cluster", "build")
	}
	return runner
}
