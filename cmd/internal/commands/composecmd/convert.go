// This file implements `cluster compose convert`.

package composecmd

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"unicode"

	"github.com/compose-spec/compose-go/v2/types"

	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/project/imagebuild"
	"github.com/cluster/cluster/cmd/internal/project/projectcli"
	"github.com/cluster/cluster/internal/files/filetree"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/internal/project/composefile"
	"github.com/cluster/cluster/internal/storage/backupspec"
	"github.com/cluster/cluster/jobspec/compose"
)

func composeConvert(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "convert", Short: "write a project as job files, one for each service", Args: "[SERVICE…]", MaxArgs: -1, NoAgent: true,
		Long: "Needs no agent. The job files contain no secret values. The command prints the commands that\n" +
			"store those, create the volumes, push the read-only files and run the jobs in order.\n" +
			"Without --output, it prints the jobs, and those commands go to standard error.",
		Example: "cluster compose convert -o jobs/\ncluster compose convert web",
		Flags: composeFlags(append([]cli.Flag{
			&cli.StringFlag{Name: "output", Aliases: []string{"o"}, Usage: "write NAME" + project.JobFileSuffix + " files into `DIR`"},
			&cli.BoolFlag{Name: "force", Usage: "overwrite job files that differ"},
		}, translationFlags()...)...),
		Run: convertProject,
	})
}

// translateOffline reads and translates a project without a cluster.
func translateOffline(c *cli.Context, o composefile.Options) (*composeProject, *project.Bundle, []*project.Job, error) {
	p, err := loadProject(c, o)
	if err != nil {
		return nil, nil, nil, err
	}
	for _, text := range p.source.Warnings {
		p.WarnOnce(text)
	}
	bundle, err := p.newEngine(nil).Check(p.input(p.translator()), o.Services)
	return p, bundle, bundle.Select(o.Services, false), p.explain(err)
}

func convertProject(c *cli.Context) error {
	p, bundle, jobs, err := translateOffline(c, composeOptions(c, c.Args().Slice()...))
	if err != nil {
		return err
	}
	dir := c.String("output")
	if dir == "" {
		for _, j := range jobs {
			fmt.Fprintf(c.App.Stdout, "# %s\n%s\n", j.ID+project.JobFileSuffix, j.HCL)
		}
		c.Out.Out = c.App.Stderr
	} else if err := p.writeJobs(dir, jobs); err != nil {
		return fmt.Errorf("write job files: %w", err)
	}
	c.Out.Line("# To deploy the jobs, run these commands:")
	for _, line := range p.setupCommands(bundle, jobs, dir) {
		c.Out.Line("%s", line)
	}
	return nil
}

// writeJobs writes the job files, and the archives of their read-only files.
func (p *composeProject) writeJobs(dir string, jobs []*project.Job) error {
	files := map[string][]byte{}
	for _, j := range jobs {
		files[j.ID+project.JobFileSuffix] = j.HCL
	}
	if err := projectcli.WriteJobFiles(p.Context, dir, files); err != nil {
		return err
	}
	for _, j := range jobs {
		if j.FilesImage == "" {
			continue
		}
		archive, err := os.OpenFile(filesArchive(dir, j), os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
		if err != nil {
			return err
		}
		if err := errors.Join(filetree.WriteImage(archive, j.FilesImage, p.files.Sources(j.Files)), archive.Close()); err != nil {
			return err
		}
		p.Out.Line("# Wrote %s, with the files that it mounts read-only", archive.Name())
	}
	return nil
}

func filesArchive(dir string, j *project.Job) string { return filepath.Join(dir, j.ID+".files.tar") }

// askedValue ends a command that reads a value which must not be printed.
const askedValue = "# asks for the value, which `cluster compose config` shows"

// buildCommands returns the shell commands that build a service's image, after those that it uses.
// built has the images that need no command any more.
func (p *composeProject) buildCommands(s types.ServiceConfig, built map[string]bool) (lines []string) {
	name := compose.ImageName(p.name, s)
	if s.Build == nil || built[name] {
		return nil
	}
	built[name] = true
	section, used := *s.Build, imagebuild.UsedServices(p.source.Project, s)
	s.Build, section.AdditionalContexts = &section, maps.Clone(section.AdditionalContexts)
	for _, context := range slices.Sorted(maps.Keys(used)) {
		lines = append(lines, p.buildCommands(used[context], built)...)
		if section.AdditionalContexts[context] != "" {
			section.AdditionalContexts[context] = "docker-image://" + compose.ImageName(p.name, used[context])
		}
	}
	program, onNode := "docker", imagebuild.Unsupported(&section) == ""
	if onNode {
		program, section.CacheFrom = "cluster image", nil
	}
	args, env := imagebuild.BuildArguments(p.source.Project, s, s.Platform)
	for _, setting := range env {
		if key, _, _ := strings.Cut(setting, "="); p.source.Literals[setting] {
			lines = append(lines, "export "+cli.ShellQuote(setting))
		} else {
			lines = append(lines, fmt.Sprintf("read -r %s && export %[1]s %s", cli.ShellQuote(key), askedValue))
		}
	}
	command := program + " " + shellJoin(args)
	if inline := section.DockerfileInline; inline != "" && p.source.Literals[inline] {
		command = `printf '%s\n' ` + shellJoin(strings.Split(strings.TrimSuffix(inline, "\n"), "\n")) + " | " + command
	} else if inline != "" { // it has interpolated values, which must not be printed
		command += " # reads dockerfile_inline from standard input"
	}
	if lines = append(lines, command); !onNode {
		lines = append(lines, "cluster image push "+cli.ShellQuote(name))
	}
	return lines
}

func shellJoin(words []string) string {
	quoted := make([]string, len(words))
	for i, word := range words {
		quoted[i] = cli.ShellQuote(word)
	}
	return strings.Join(quoted, " ")
}

// commandLine quotes the words of a command, except for the variable with the node.
func commandLine(words ...string) string {
	return strings.ReplaceAll(shellJoin(words), cli.ShellQuote(nodeVariable), nodeVariable)
}

const nodeVariable = `"$NODE"`

// volumeCommands returns the shell commands that create and fill a volume, and set its backup policy.
func (p *composeProject) volumeCommands(v *project.Volume, kind project.FileKind) (lines []string) {
	add := func(words ...string) { lines = append(lines, commandLine(words...)) }
	if !v.External {
		lines = append(lines, "if ! cluster volume status "+cli.ShellQuote(v.Name)+" >/dev/null 2>&1; then")
		create := []string{"cluster", "volume", "create", "-name", v.Name}
		if v.Share != nil {
			create[2] = "register"
		} else if !v.NeedsSharing() {
			create = append(create, "-node", nodeVariable)
		}
		if v.Path != "" {
			create = append(create, "-mode", project.PathVolumeMode)
		}
		if add(slices.Concat(create, v.StorageArgs(), replicationArgs(v.Replication))...); v.Share != nil && v.Share.HasCredentials() {
			lines[len(lines)-1] += " # needs the user and password, which `cluster compose config` shows"
		}
		switch kind {
		case compose.File:
			add("cluster", "volume", "copy", p.localPath(v.Path), v.Name+":"+compose.SeedFile)
		case compose.Directory:
			add("cluster", "volume", "copy", p.localPath(v.Path), v.Name)
		}
		lines = append(lines, "fi")
	}
	if v.Backup != nil {
		add(append([]string{"cluster", "backup", "policy", "set"}, backupspec.Flags(v.Name, *v.Backup)...)...)
	}
	return lines
}

// dataCommands returns the shell commands that prepare the volumes and host paths of the jobs.
func (p *composeProject) dataCommands(bundle *project.Bundle, jobs []*project.Job) (lines []string) {
	done := map[string]bool{}
	addVolumes := func(names []string) {
		for _, name := range names {
			if v := bundle.Volumes[name]; !done[name] {
				lines, done[name] = append(lines, p.volumeCommands(v, bundle.Record.Paths[v.Path].Kind)...), true
			}
		}
	}
	for _, group := range project.NodeGroups(jobs) {
		var services []string
		for _, j := range group.Jobs {
			services = append(services, j.Services...)
		}
		if group.HostPaths || slices.ContainsFunc(group.Volumes, func(name string) bool { return !bundle.Volumes[name].NeedsSharing() }) {
			lines = append(lines, "NODE=NAME # the node for the data of "+strings.Join(services, ", "))
		}
		if group.HostPaths {
			lines = append(lines, commandLine("cluster", "node", "meta", "apply", "-node-id", nodeVariable, compose.NodeMetaKey(p.name)+"=true"))
		}
		addVolumes(group.Volumes)
	}
	for _, j := range jobs {
		addVolumes(j.Unbound)
	}
	return lines
}

// setupCommands returns the shell commands that do what `up` does.
func (p *composeProject) setupCommands(bundle *project.Bundle, jobs []*project.Job, dir string) []string {
	lines := p.dataCommands(bundle, jobs)
	add := func(words ...string) { lines = append(lines, shellJoin(words)) }
	built := map[string]bool{}
	for _, j := range jobs {
		for _, name := range j.Services {
			lines = append(lines, p.buildCommands(p.source.Services[name], built)...)
		}
		if j.FilesImage != "" {
			add("cluster", "image", "push", "-file", filesArchive(dir, j), j.FilesImage)
		}
		for _, key := range slices.Sorted(maps.Keys(j.Items)) {
			switch item := j.Items[key]; {
			case item.File != "" && !item.Base64:
				add("cluster", "var", "put", "-merge", "-raw", j.Variable, key+"=@"+p.localPath(item.File))
			case item.File != "":
				lines = append(lines, fmt.Sprintf("base64 <%s | tr -d '\\n' | cluster var put -merge %s %s=@-", cli.ShellQuote(p.localPath(item.File)), j.Variable, key))
			case item.Literal && !strings.HasPrefix(item.Value, "@") && !strings.ContainsFunc(item.Value, unicode.IsControl):
				add("cluster", "var", "put", "-merge", j.Variable, key+"="+item.Value)
			case item.External:
				lines = append(lines, fmt.Sprintf("cluster var put -merge %s %s=@- # asks for the external value", j.Variable, key))
			default:
				lines = append(lines, fmt.Sprintf("cluster var put -merge %s %s=@- %s", j.Variable, key, askedValue))
			}
		}
	}
	for _, j := range jobs {
		add("cluster", "job", "run", filepath.Join(dir, j.ID+project.JobFileSuffix))
	}
	return lines
}

// localPath returns a source of the project as a path from the working directory, if it is below that.
func (p *composeProject) localPath(source string) string {
	file := p.files.Path(source)
	if dir, err := os.Getwd(); err == nil {
		if short, err := filepath.Rel(dir, file); err == nil && filepath.IsLocal(short) {
			return short
		}
	}
	return file
}
