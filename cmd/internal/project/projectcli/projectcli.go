// Package projectcli has what the commands for Compose projects and for Kubernetes manifests share.
package projectcli

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/cluster/cluster/agent"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/output/jobwatch"
	"github.com/cluster/cluster/internal/project/deploy"
	"github.com/cluster/cluster/server/api"
)

// YesFlag returns the flag that Ask reads.
func YesFlag() cli.Flag {
	return &cli.BoolFlag{Name: "yes", Aliases: []string{"y"}, Usage: "do not ask for confirmation"}
}

// Ask returns an error unless the user confirms the question, or has passed -yes.
func Ask(c *cli.Context, question string) error {
	if c.Bool("yes") {
		return nil
	}
	if _, terminal := c.App.Terminal(); !terminal {
		return fmt.Errorf("%s Cannot ask without a terminal, so nothing was changed: add --yes to confirm", question)
	}
	if !c.Confirm(question) {
		return errors.New("canceled: nothing was changed")
	}
	return nil
}

// LockHolder describes this process, without its arguments, which can be secrets.
func LockHolder(c *cli.Context) string {
	host, _ := os.Hostname()
	name := cmp.Or(c.App.Getenv("SUDO_USER"), c.App.Getenv("USER"), c.App.Getenv("USERNAME"))
	return fmt.Sprintf("%s (`%s`, process %d)", strings.TrimPrefix(name+"@"+host, "@"), c.Command.Name, os.Getpid())
}

// TaskChecker returns a deploy.Input.CheckTasks for the drivers of this binary.
func TaskChecker(c *cli.Context) func(*cluster.Job) (invalid, warnings cluster.Problems) {
	return func(job *cluster.Job) (invalid, warnings cluster.Problems) {
		found := agent.CheckTasks(job, c.App.Drivers)
		return slices.Concat(found.Wrong, found.Later), found.Odd
	}
}

// RecordRevision adds a deployment to the project's history. Servers without projects and tokens without
// the permission cause no warning, because the deployment has succeeded.
func RecordRevision(c *cli.Context, client *api.Client, namespace, name, location string) {
	err := client.CreateProjectRevision(c.Ctx(), name, api.ProjectRevisionRequest{Location: location}, api.Query{Namespace: namespace})
	silent := []cluster.Code{cluster.CodeNotFound, cluster.CodeMethod, cluster.CodeRejected, cluster.CodeForbidden}
	if err != nil && c.Ctx().Err() == nil && !slices.Contains(silent, cluster.CodeOf(err)) {
		c.Out.Warn("cannot add this deployment to the history of project %q, so `cluster rollback` cannot return to it: %v", name, err)
	}
}

// PrintDiagnoses explains each job that was submitted and has failed, and reports whether there was any.
func PrintDiagnoses(c *cli.Context, client *api.Client, namespace string, failed *deploy.StartError) bool {
	all := Diagnoses(c, client, namespace, failed)
	for _, d := range all {
		c.Out.Line("")
		jobwatch.PrintDiagnosis(c.Out, d, false)
	}
	return len(all) > 0
}

// Diagnoses returns those that PrintDiagnoses prints.
func Diagnoses(c *cli.Context, client *api.Client, namespace string, failed *deploy.StartError) (all []*cluster.Diagnosis) {
	for _, f := range failed.Failures {
		if f.JobID == "" {
			continue
		}
		if d, err := jobwatch.Diagnose(c, c.Ctx(), client, cluster.JobKey{Namespace: namespace, ID: f.JobID}); err == nil && len(d.Causes) > 0 {
			all = append(all, d)
		}
	}
	return all
}

// WriteJobFiles writes files by their names. Without -force, it writes none if one exists and differs.
func WriteJobFiles(c *cli.Context, dir string, files map[string][]byte) error {
	names := slices.Sorted(maps.Keys(files))
	for _, name := range names {
		file := filepath.Join(dir, name)
		if old, err := os.ReadFile(file); err == nil && !bytes.Equal(old, files[name]) && !c.Bool("force") {
			return fmt.Errorf("%s exists and differs, so nothing was written: pass --force to overwrite it", file)
		}
	}
	if err := os.MkdirAll(dir, 0o777); err != nil {
		return err
	}
	for _, name := range names {
		if err := os.WriteFile(filepath.Join(dir, name), files[name], 0o666); err != nil {
			return err
		}
		c.Out.Line("# Wrote %s", filepath.Join(dir, name))
	}
	return nil
}
