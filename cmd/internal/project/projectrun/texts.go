// This file prepares the texts of a report: without the project's values, with paths relative to its source,
// and with remedies that need no command line.

package projectrun

import (
	"cmp"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/output/termfmt"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/internal/project/composefile"
	"github.com/cluster/cluster/internal/text/lazy"
	"github.com/cluster/cluster/server/api"
)

// minSecretLength is the length below which a value cannot be told from other text.
const minSecretLength = 5

// cleaner replaces each secret value with ${NAME}, and shortens the paths in the source.
type cleaner struct {
	root    string
	secrets *strings.Replacer
}

// newCleaner hides no value that the public text has, because replacing it would give it away.
func newCleaner(root string, values map[string]string, public string) cleaner {
	names := map[string]string{} // by the text to hide
	hide := func(values map[string]string) {
		for _, name := range slices.Sorted(maps.Keys(values)) {
			quoted := strconv.Quote(values[name])
			for _, text := range append(strings.Split(values[name], "\n"), values[name], quoted[1:len(quoted)-1]) {
				if text = strings.TrimSpace(text); len(text) >= minSecretLength && !strings.Contains(public, text) {
					names[text] = name
				}
			}
		}
	}
	for _, key := range slices.Sorted(maps.Keys(values)) {
		if composefile.IsFileItem(key) {
			hide(composefile.StoredEntries(values[key]))
		}
	}
	hide(values)
	var pairs []string
	for _, text := range lists.Sorted(maps.Keys(names), func(a, b string) int { return cmp.Or(len(b)-len(a), cmp.Compare(a, b)) }) {
		pairs = append(pairs, text, "${"+names[text]+"}")
	}
	return cleaner{root, strings.NewReplacer(pairs...)}
}

func (c cleaner) text(text string) string {
	if text = c.secrets.Replace(text); c.root == "" {
		return text
	}
	parts := strings.Split(text, c.root+"/")
	for i, part := range parts[:len(parts)-1] {
		if part != "" && !strings.ContainsAny(part[len(part)-1:], " \n\"'`(=") { // the root is a part of another path
			parts[i] += c.root + "/"
		}
	}
	return strings.Join(parts, "")
}

func (c cleaner) line(text string) string {
	return shorten(termfmt.OneLine(strings.Join(strings.Fields(c.text(text)), " ")), maxLineBytes)
}

func (c cleaner) problem(p project.Problem) api.SourceProblem {
	found := api.SourceProblem{File: c.line(p.Position), Key: c.line(p.Key), Text: shorten(c.text(reword(p.Text)), 4*maxLineBytes), Fatal: p.Fatal}
	if i := strings.LastIndexByte(found.File, ':'); i >= 0 {
		if line, err := strconv.Atoi(found.File[i+1:]); err == nil {
			found.File, found.Line = found.File[:i], line
		}
	}
	return found
}

// diff returns a copy without secret values.
func (c cleaner) diff(d *cluster.JobDiff) *cluster.JobDiff {
	if d == nil {
		return nil
	}
	next := *d
	next.Fields, next.Objects, next.TaskGroups = c.fields(d.Fields), c.objects(d.Objects), slices.Clone(d.TaskGroups)
	for i := range next.TaskGroups {
		g := &next.TaskGroups[i]
		g.Fields, g.Objects, g.Tasks = c.fields(g.Fields), c.objects(g.Objects), slices.Clone(g.Tasks)
		for k := range g.Tasks {
			g.Tasks[k].Fields, g.Tasks[k].Objects = c.fields(g.Tasks[k].Fields), c.objects(g.Tasks[k].Objects)
		}
	}
	return &next
}

func (c cleaner) objects(objects []cluster.ObjectDiff) []cluster.ObjectDiff {
	objects = slices.Clone(objects)
	for i, o := range objects {
		objects[i].Fields, objects[i].Objects = c.fields(o.Fields), c.objects(o.Objects)
	}
	return objects
}

func (c cleaner) fields(fields []cluster.FieldDiff) []cluster.FieldDiff {
	fields = slices.Clone(fields)
	for i, f := range fields {
		fields[i].Old, fields[i].New = c.secrets.Replace(f.Old), c.secrets.Replace(f.New)
	}
	return fields
}

var (
	buildStep = lazy.Regexp(`^(Building |Warning: |#\d+ \[[\w .-]*\d+/\d+\] )`)
	// filePrefix matches the file, and the line if any, that the loaders start their messages with.
	filePrefix = lazy.Regexp(`^(?:failed to (?:parse|read) |validating )?([^\s:"]*\.\w+)(:\d+)?: `)
	lineInText = lazy.Regexp(`\b(?:line |at L)(\d+)`)
)

// parseProblem finds the position in a loader's message.
func parseProblem(text string, fatal bool) project.Problem {
	p := project.Problem{Text: strings.TrimPrefix(text, "read Compose project: "), Fatal: fatal}
	if match := filePrefix().FindStringSubmatch(p.Text); match != nil {
		p.Position, p.Text = match[1]+match[2], p.Text[len(match[0]):]
		if lines := lineInText().FindAllStringSubmatch(p.Text, -1); match[2] == "" && lines != nil {
			p.Position += ":" + lines[len(lines)-1][1]
		}
	}
	return p
}

// remedies replaces those that the loaders give to users of the command line.
var remedies = []struct {
	pattern     func() *regexp.Regexp
	replacement string
}{
	{lazy.Regexp(`set it in \.env or the environment|export it, or add it to \.env`), "add it to the project's values, or to .env"},
	{lazy.Regexp(`: -var \S+=VALUE, a -var-file, or the environment variable CLUSTER_VAR_\S+\.`), ": add it to the project's values, or to a file NAME.vars.hcl."},
	{lazy.Regexp(`(this value is still encrypted with SOPS: .*)store the values in a variable`), "${1}create the Secret with `cluster kube create secret`"},
	{lazy.Regexp(`store the values in a variable`), "add its content to the project's values"},
	{lazy.Regexp(`(an empty directory is mounted: create it) if`), "$1, or store the file in the project's values, if"},
	{lazy.Regexp("decrypt it with `sops decrypt` before deploying, or "), "the cluster has no key for it, so remove it and "},
	{lazy.Regexp("apply (it|its chart) with `cluster kube apply -p (\\S+) --chart ([^`]*)`"), "render $1 with `helm template $2 $3`, and commit the result to a directory of its own"},
	{lazy.Regexp("apply it with `cluster kube apply -k ([^`]*)`"), "render it with `kustomize build $1`, and commit the result to a directory of its own"},
	{lazy.Regexp(`add them, or leave the file out`), "add them, or name the manifests in the project's list of files"},
	{lazy.Regexp(", then run `cluster (?:up|compose up|kube apply)`"), ", then deploy again"},
	{lazy.Regexp(`add -R for subdirectories`), "name that directory in the project's list of files"},
	{lazy.Regexp(`; or pass --accept-unprotected to deploy without this protection`), ""},
	{lazy.Regexp(`pass -p \S+, rename`), "rename"},
	{lazy.Regexp(`If the image exists only on this host, run`), "If no registry has the image, run"},
	{lazy.Regexp(`(--use-ingress|--paths-as-volumes|--to-volume)\b`), "$1 to `cluster compose up` once"},
	{lazy.Regexp(`no such file or directory`), "the project's source does not have it"},
}

func reword(text string) string {
	for _, r := range remedies {
		text = r.pattern().ReplaceAllString(text, r.replacement)
	}
	return text
}
