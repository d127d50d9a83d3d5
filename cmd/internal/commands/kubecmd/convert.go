// This file implements `cluster kube convert`.

package kubecmd

import (
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/project/projectcli"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/internal/project/kube/kubedeploy"
	"github.com/cluster/cluster/internal/storage/backupspec"
)

func kubeConvert(app *cli.App) *cli.Command {
	return newCommand(app, cli.Spec{
		Name: "convert", Short: "write manifests as job files, one for each workload", NoAgent: true,
		Long: "Needs no agent. The job files contain no secret values. The command prints the commands that\n" +
			"store those, create the volumes and run the jobs. Without --output, it prints the jobs, and\n" +
			"those commands go to standard error.",
		Example: "cluster kube convert -f k8s/ -o jobs/\ncluster kube convert -p shop --chart ./chart",
		Flags: translationFlags(
			&cli.StringFlag{Name: "namespace", Usage: "use `NAMESPACE` for the objects that name none"},
			&cli.StringFlag{Name: "output", Aliases: []string{"o"}, Usage: "write NAME" + project.JobFileSuffix + " files into `DIR`"},
			&cli.BoolFlag{Name: "force", Usage: "overwrite job files that differ"}),
		Run: runConvert,
	})
}

func runConvert(c *cli.Context) error {
	s := newSession(c)
	r, err := s.request()
	if err != nil {
		return err
	}
	namespaces, err := s.deployer.Convert(r)
	if err != nil {
		return err
	}
	if len(namespaces) == 0 {
		return errors.New("convert manifests: they have no workload: other objects become settings of the jobs that they concern")
	}
	dir, files := c.String("output"), map[string][]byte{}
	var commands, runs []string
	for _, n := range namespaces {
		commands = append(commands, setupCommands(n)...)
		for _, j := range n.Jobs {
			name := j.ID + project.JobFileSuffix
			if files[name] != nil {
				name = n.Namespace + "_" + name // no job ID has an underscore
			}
			files[name], runs = j.HCL, append(runs, "cluster job run "+cli.ShellQuote(filepath.Join(dir, name)))
			if dir == "" {
				fmt.Fprintf(c.App.Stdout, "# %s\n%s\n", name, j.HCL)
			}
		}
	}
	if dir == "" {
		c.Out.Out = c.App.Stderr
	} else if err := projectcli.WriteJobFiles(c, dir, files); err != nil {
		return fmt.Errorf("write job files: %w", err)
	}
	c.Out.Line("# To deploy the jobs, run these commands:")
	for _, line := range slices.Concat(commands, runs) {
		c.Out.Line("%s", line)
	}
	return nil
}

// setupCommands returns the shell commands that create what the jobs of a namespace need.
func setupCommands(n kubedeploy.Converted) (lines []string) {
	var flags []string
	if n.Namespace != cluster.DefaultNamespace {
		flags = []string{"-namespace", n.Namespace}
		lines = append(lines, fmt.Sprintf("cluster namespace status %s >/dev/null 2>&1 || cluster namespace apply %[1]s", n.Namespace))
	}
	command := func(name string, args ...string) string {
		words := []string{"cluster", name}
		for _, word := range slices.Concat(flags, args) {
			words = append(words, cli.ShellQuote(word))
		}
		return strings.Join(words, " ")
	}
	for _, name := range slices.Sorted(maps.Keys(n.Volumes)) {
		v, verb := n.Volumes[name], "volume create"
		args := append([]string{"-name", name}, v.StorageArgs()...)
		if v.Share != nil {
			verb = "volume register"
		} else if v.Class == cluster.ClassReplicated && v.Size > 0 {
			args = append(args, "-capacity", fmt.Sprint(v.Size>>20, "MiB"))
		}
		lines = append(lines, command("volume status", name)+" >/dev/null 2>&1 || "+command(verb, args...))
		if v.Backup != nil {
			lines = append(lines, command("backup policy set", backupspec.Flags(name, *v.Backup)...))
		}
	}
	for _, j := range n.Jobs {
		for _, key := range slices.Sorted(maps.Keys(j.Items)) {
			switch item := j.Items[key]; {
			case item.Literal && !strings.HasPrefix(item.Value, "@") && !strings.ContainsAny(item.Value, "\r\n"):
				lines = append(lines, command("var put -merge", j.Variable, key+"="+item.Value))
			case item.Base64:
				lines = append(lines, command("var put -merge", j.Variable, key+"=@-")+" # asks for the value, in base64")
			default:
				lines = append(lines, command("var put -merge", j.Variable, key+"=@-")+" # asks for the value")
			}
		}
	}
	return lines
}
