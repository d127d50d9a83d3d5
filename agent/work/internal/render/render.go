// Package render renders a task's templates, secrets and identity tokens, writes them to the
// allocation directory, and caches the data that they read. It decides what a change requires; the
// allocation runner restarts or signals the task.
package render

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/cluster/cluster/agent/work/internal/allocfs"
	"github.com/cluster/cluster/agent/work/internal/redact"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/jobspec/template"
)

// Renderer renders a task's templates, secrets and identity tokens from lookup results. It does
// not query the servers.
type Renderer struct {
	Alloc         *cluster.Allocation
	Spec          *cluster.Task
	Node          *cluster.Node
	Dirs          allocfs.Dir
	TaskDirs      cluster.TaskDirs
	known         map[cluster.Lookup]*cluster.LookupResult // set during Render
	SkipTemplates bool                                     // render only secrets and identities

	AllowHostFiles bool   // templates may read any file on the host
	Isolated       bool   // the task has its own file system
	User           string // the task's user, or else the driver's default user

	Drivers map[string]driver.Driver // of all tasks, by name
}

// Result holds a task's rendered files and environment at one point in time.
type Result struct {
	Given   cluster.TaskInputs
	Files   []File
	Lookups []cluster.Lookup
	results map[cluster.Lookup]*cluster.LookupResult // the lookup results that it was rendered from
	// descriptions of the data still awaited; empty if the result is complete
	Missing []string
	Gaps    []string // descriptions of absent values that templates printed as empty
	Pending bool     // some of the missing data has not been queried yet
	RenewAt int64    // when the first token must be renewed; 0: never
}

// File is a rendered template or token file.
type File struct {
	description string // for task events
	Path        string // relative to the allocation directory
	text        []byte
	owner       allocfs.Ownership
	UserOwned   bool                                     // owned by the task's user, who could not read it otherwise
	inputs      map[cluster.Lookup]*cluster.LookupResult // the lookup results that it was rendered from
	onChange    changePolicy
}

// renderTimeout limits the rendering of one template.
const renderTimeout = 30 * time.Second

// MaxTemplateSize limits the size of a template source file, in bytes.
const MaxTemplateSize = 4 << 20

// Render renders everything from a snapshot of lookup results. An error means that waiting will not
// help, as with an invalid template or path.
func (r Renderer) Render(ctx context.Context, known map[cluster.Lookup]*cluster.LookupResult) (k Result, err error) {
	r.known, k.results = known, known
	k.Given = cluster.TaskInputs{Env: map[string]string{}, Secrets: map[string]string{}, Files: map[string]string{}}
	r.renderIdentities(&k)
	if err := r.renderSecrets(&k); err != nil {
		return k, err
	}
	if len(k.Missing) > 0 || r.SkipTemplates { // templates may need variables that are still missing
		return k, nil
	}
	root, err := os.OpenRoot(string(r.Dirs))
	if err != nil {
		return k, fmt.Errorf("render templates: %w", err)
	}
	defer root.Close()
	for i := range r.Spec.Templates {
		if err := r.renderTemplate(ctx, root, &k, &r.Spec.Templates[i]); err != nil {
			return k, err
		}
	}
	return k, nil
}

// find returns the result of a lookup, and whether there is one.
func (r *Renderer) find(q cluster.Lookup) (*cluster.LookupResult, bool) {
	return r.known[q], r.known[q] != nil
}

// lookUp records q as a dependency and returns its result. If it is pending or refused, lookUp
// notes that in k and returns nil.
func (r *Renderer) lookUp(k *Result, q cluster.Lookup) *cluster.LookupResult {
	k.Lookups = append(k.Lookups, q)
	found, known := r.find(q)
	if !known {
		k.addMissing("", true)
		return nil
	}
	if found.Refused != "" {
		k.addMissing(found.Refused, false)
		return nil
	}
	return found
}

func (r *Result) addMissing(what string, pending bool) {
	r.Pending = r.Pending || pending
	if what = cmp.Or(what, "a response from the servers"); !slices.Contains(r.Missing, what) {
		r.Missing = append(r.Missing, what)
	}
}

// renderIdentities adds the task's workload identity tokens, as variables and as files.
func (r *Renderer) renderIdentities(k *Result) {
	all := slices.Clone(r.Spec.Identities)
	if r.Spec.Identity != nil {
		all = append(all, *r.Spec.Identity)
	}
	for _, identity := range all {
		if !identity.Env && !identity.File {
			continue
		}
		own := identity.Name == "" || identity.Name == cluster.DefaultIdentity
		found := r.lookUp(k, cluster.Lookup{Kind: cluster.LookupIdentity, Name: cmp.Or(identity.Name, cluster.DefaultIdentity)})
		if found == nil || found.Token == nil {
			continue
		}
		if at := found.Token.Renew; at > 0 && (k.RenewAt == 0 || at < k.RenewAt) {
			k.RenewAt = at
		}
		variable, file := "NOMAD_TOKEN", "nomad_token"
		if !own {
			variable, file = "NOMAD_TOKEN_"+identity.Name, "nomad_"+identity.Name+".jwt"
		}
		if identity.Env {
			k.Given.Env[variable] = found.Token.Text
			if own {
				k.Given.Env["CLUSTER_TOKEN"] = found.Token.Text
			}
		}
		if identity.File {
			relPath := r.Spec.Name + "/secrets/" + file
			if identity.Filepath != "" {
				if named, err := allocfs.ResolveTaskPath(r.Spec.Name, identity.Filepath, r.TaskDirs); err == nil {
					relPath = named
				}
			}
			mode := fs.FileMode(0o600)
			if r.Isolated && strings.HasPrefix(relPath, r.Spec.Name+"/secrets/") {
				mode = 0o644 // an entrypoint may switch to any user, and the directories keep others out
			}
			k.Files = append(k.Files, File{description: "token " + file, Path: relPath, text: []byte(found.Token.Text), owner: r.ownership(mode), UserOwned: true,
				onChange: changePolicy{mode: cmp.Or(identity.ChangeMode, "noop"), signal: identity.ChangeSignal}})
		}
	}
}

// renderSecrets resolves the task's secret blocks, for ${secret.NAME.KEY}.
func (r *Renderer) renderSecrets(k *Result) error {
	for _, secret := range r.Spec.Secrets {
		namespace, _ := secret.Config["namespace"].(string)
		at := secret.Path
		if secret.Provider == "vault" {
			var err error
			if at, err = template.SecretPath(at); err != nil {
				return driver.Invalidf("%w", err)
			}
		}
		found := r.lookUp(k, cluster.Lookup{Kind: cluster.LookupVariable, Namespace: namespace, Name: at})
		if found == nil {
			continue
		}
		if len(found.Variables) == 0 {
			k.addMissing(fmt.Sprintf("variable %q does not exist: %s", at, template.PutCommand(cmp.Or(namespace, r.Alloc.Namespace()), at)), false)
			continue
		}
		items := found.Variables[0].Items
		for _, key := range r.referencedKeys(secret.Name) {
			if _, exists := items[key]; !exists {
				k.addMissing(fmt.Sprintf("variable %q has no item %q: %s", at, key, strings.Replace(template.PutCommand(cmp.Or(namespace, r.Alloc.Namespace()), at, key), " put ", " put -merge ", 1)), false)
			}
		}
		for key, value := range items {
			k.Given.Secrets[secret.Name+"."+key] = value
		}
	}
	return nil
}

// secretReference matches ${secret.NAME.KEY}.
var secretReference = regexp.MustCompile(`\$\{secret\.([\w-]+)\.([\w.-]+)\}`)

// referencedKeys returns the keys of the secret that the task's settings reference.
func (r *Renderer) referencedKeys(secret string) (keys []string) {
	spec := *r.Spec
	spec.Templates = nil // template text is not interpolated
	text, err := json.Marshal(spec)
	if err != nil {
		return nil
	}
	for _, found := range secretReference.FindAllSubmatch(text, -1) {
		if key := string(found[2]); string(found[1]) == secret && !slices.Contains(keys, key) {
			keys = append(keys, key)
		}
	}
	return keys
}

func (r *Renderer) renderTemplate(ctx context.Context, root *os.Root, k *Result, t *cluster.Template) error {
	scope := r.Alloc.TaskScopeWith(r.Node, r.Spec.Name, r.TaskDirs, k.Given)
	to := scope.Interpolate(t.DestPath)
	relPath, err := allocfs.ResolveTaskPath(r.Spec.Name, to, r.TaskDirs)
	if err != nil {
		return driver.Invalidf("render template: destination %w", err)
	}
	text, what := t.EmbeddedTmpl, "template "+to
	if to != t.DestPath {
		what = "template " + redact.New(r.Alloc, r.Spec, k.Given).Text(to)
	}
	if text == "" && t.SourcePath != "" {
		if text, err = r.readSource(root, scope.Interpolate(t.SourcePath)); err != nil {
			return err
		}
	}
	env := scope.Env()
	ctx, cancel := context.WithTimeout(ctx, renderTimeout)
	defer cancel()
	result, err := template.Render(ctx, template.Template{Text: text, Left: t.LeftDelim, Right: t.RightDelim, Strict: t.ErrMissingKey}, template.Environment{
		Env: func(name string) (string, bool) {
			if value, ok := env[name]; ok {
				return value, true
			}
			if value := scope.Interpolate("${" + name + "}"); value != "${"+name+"}" {
				return value, true
			}
			return "", false
		},
		File: func(at string) ([]byte, error) { return r.readFile(root, at) },
		Find: r.find,
		Now:  time.Now(),

		Namespace: r.Alloc.Namespace(),
	})
	k.Lookups = append(k.Lookups, result.Asked...)
	if err != nil && len(result.Asked) > 0 && ctx.Err() == nil { // different data may fix it
		k.addMissing(fmt.Sprintf("a change to the data that %s reads: %v", what, err), false)
		return nil
	}
	if err != nil {
		return driver.Invalidf("render %s: %w", what, err)
	}
	for _, q := range result.Asked {
		if _, known := r.find(q); !known {
			k.addMissing("", true)
		}
	}
	for _, missing := range result.Missing {
		k.addMissing(missing.Why, false)
	}
	if len(k.Missing) > 0 {
		return nil
	}
	for _, gap := range result.Gaps {
		k.Gaps = append(k.Gaps, what+": "+gap)
	}
	mode, _ := strconv.ParseUint(cmp.Or(t.Perms, "0644"), 8, 12)
	owner := allocfs.Ownership{Mode: r.fileMode(mode), UID: -1, GID: -1}
	userOwned := t.Uid == nil && t.Gid == nil && mode&0o004 == 0
	if userOwned {
		owner = r.ownership(owner.Mode)
	}
	if t.Uid != nil {
		owner.UID = *t.Uid
	}
	if t.Gid != nil {
		owner.GID = *t.Gid
	}
	read := map[cluster.Lookup]*cluster.LookupResult{}
	for _, q := range result.Asked {
		read[q], _ = r.find(q)
	}
	file := File{description: what, Path: relPath, text: result.Text, owner: owner, UserOwned: userOwned, inputs: read,
		onChange: changePolicy{cmp.Or(t.ChangeMode, "restart"), t.ChangeSignal, t.ChangeScript, t.Splay, t.Wait, t.Once}}
	k.Files = append(k.Files, file)
	if t.Envvars {
		variables, err := parseEnvTemplate(result.Text)
		if err != nil {
			return driver.Invalidf("render %s: env = true requires NAME=VALUE lines: %w", what, err)
		}
		maps.Copy(k.Given.Files, variables)
	}
	return nil
}

// readSource reads a template's source file, which an artifact may have provided.
func (r *Renderer) readSource(root *os.Root, jobPath string) (string, error) {
	text, err := r.readFile(root, jobPath)
	if errors.Is(err, allocfs.ErrOutside) {
		return "", driver.Invalidf("render template: source %w", err)
	}
	if errors.Is(err, fs.ErrNotExist) {
		hint := "fetch it with an artifact block, or inline it with data = <<EOF"
		if path.IsAbs(jobPath) && !r.AllowHostFiles {
			hint += "; a host file requires `client { template { disable_file_sandbox = true } }` in the agent's configuration"
		}
		return "", driver.Invalidf("render template: source %.200q not found in the task directory: %s", jobPath, hint)
	}
	if errors.Is(err, allocfs.ErrTooLarge) {
		return "", driver.Invalidf("render template: source %w: for a file that needs no rendering, use only an artifact block", err)
	}
	if err != nil {
		return "", fmt.Errorf("render template: read source: %w", err)
	}
	if bytes.IndexByte(text, 0) >= 0 && !bytes.HasPrefix(text, []byte("\xff\xfe")) && !bytes.HasPrefix(text, []byte("\xfe\xff")) { // UTF-16 gets its own error later
		return "", driver.Invalidf("render template: source %.200q is not a text file: for a file that needs no rendering, use only an artifact block", jobPath)
	}
	return string(text), nil
}

// readFile reads a file that the job names: in the allocation directory or, if the node allows it,
// on the host.
func (r *Renderer) readFile(root *os.Root, jobPath string) ([]byte, error) {
	relPath, err := allocfs.ResolveTaskPath(r.Spec.Name, jobPath, r.TaskDirs)
	var text []byte
	if err == nil {
		text, err = allocfs.ReadIn(root, relPath, MaxTemplateSize)
	}
	if r.AllowHostFiles && path.IsAbs(jobPath) && errors.Is(err, fs.ErrNotExist) {
		file, err := os.OpenFile(jobPath, os.O_RDONLY|allocfs.NonBlocking, 0)
		if err != nil {
			return nil, err
		}
		return allocfs.ReadAndClose(file, jobPath, MaxTemplateSize)
	}
	return text, err
}

// ownership returns mode with the task's user as the owner.
func (r *Renderer) ownership(mode fs.FileMode) allocfs.Ownership {
	uid, gid, ok := r.Dirs.Owner(r.Spec.Name, r.User)
	if !ok {
		uid, gid = -1, -1
	}
	return allocfs.Ownership{Mode: mode, UID: uid, GID: gid}
}

// DescribePending lists the lookups that have no answer yet.
func (r *Result) DescribePending() string {
	const listed = 5
	var names []string
	for _, q := range r.Lookups {
		if r.results[q] == nil {
			names = append(names, describeLookup(q))
		}
	}
	slices.Sort(names)
	names = slices.Compact(names)
	if len(names) > listed {
		names = append(names[:listed], fmt.Sprintf("and %d more", len(names)-listed))
	}
	return strings.Join(names, ", ")
}

func describeLookup(q cluster.Lookup) string {
	switch q.Kind {
	case cluster.LookupVariables, cluster.LookupPaths:
		return fmt.Sprintf("the variables under %q", q.Name)
	case cluster.LookupServices:
		return "the list of services"
	case cluster.LookupNodes:
		return "the list of nodes"
	case cluster.LookupIdentity:
		return fmt.Sprintf("a token for identity %q", q.Name)
	}
	return fmt.Sprintf("%s %q", q.Kind, q.Name)
}
