package work

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/jobspec/template"
)

// renderer makes what a task is given of what is known of the cluster. It looks nothing up and writes nothing.
type renderer struct {
	alloc         *cluster.Allocation
	spec          *cluster.Task
	node          *cluster.Node
	dirs          allocDir
	taskDirs      cluster.TaskDirs
	known         map[cluster.Lookup]*cluster.Found // while a kit is made
	skipTemplates bool                              // without the files of its templates

	allowHostFiles bool   // templates may read any file of the machine
	isolated       bool   // the task has a file system of its own
	defaultUser    string // that its driver runs it as by default
}

// renderResult is what a task is given at a moment.
type renderResult struct {
	given   cluster.Given
	files   []renderedFile
	lookups []cluster.Lookup
	results map[cluster.Lookup]*cluster.Found // what it was made of
	missing []string                          // what is waited for, in words; none: the kit is complete
	gaps    []string                          // what templates were to print and is not there, in words
	pending bool                              // … and of something the servers were not asked yet
	renewAt int64                             // when the first of its tokens is to be asked for anew, 0: never
}

// renderedFile is one file of it, and what follows when another takes its place.
type renderedFile struct {
	description string // in words, for the task's diary
	path        string // in the allocation's directory
	text        []byte
	owner       ownership
	userOwned   bool                              // it belongs to the task's user, who could not read it otherwise
	inputs      map[cluster.Lookup]*cluster.Found // what it was made of
	onChange    changePolicy
}

// changePolicy is what follows when a file is another one while its task runs.
type changePolicy struct {
	mode   string // noop, restart, signal or script
	signal string
	script *cluster.ChangeScript
	splay  time.Duration
	wait   *cluster.WaitConfig
	once   bool // the first one stays
}

// renderTimeout bounds how long one template is made.
const renderTimeout = 30 * time.Second

// maxTemplateSize is how long the text of a template may be that stands in a file.
const maxTemplateSize = 4 << 20

// render makes the kit of what is known at one moment. An error says that it can never be made so: templates are wrong, or paths.
func (r renderer) render(ctx context.Context, known map[cluster.Lookup]*cluster.Found) (k renderResult, err error) {
	r.known, k.results = known, known
	k.given = cluster.Given{Env: map[string]string{}, Secrets: map[string]string{}, Files: map[string]string{}}
	r.renderIdentities(&k)
	if err := r.renderSecrets(&k); err != nil {
		return k, err
	}
	if len(k.missing) > 0 || r.skipTemplates { // templates may name what the environment does not have yet
		return k, nil
	}
	root, err := os.OpenRoot(string(r.dirs))
	if err != nil {
		return k, fmt.Errorf("render templates: %w", err)
	}
	defer root.Close()
	for i := range r.spec.Templates {
		if err := r.renderTemplate(ctx, root, &k, &r.spec.Templates[i]); err != nil {
			return k, err
		}
	}
	return k, nil
}

// find is what is known of the lookup.
func (r *renderer) find(q cluster.Lookup) (*cluster.Found, bool) {
	return r.known[q], r.known[q] != nil
}

// lookUp is what is known of the lookup; nil if nothing is.
func (r *renderer) lookUp(k *renderResult, q cluster.Lookup) *cluster.Found {
	k.lookups = append(k.lookups, q)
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

func (r *renderResult) addMissing(what string, pending bool) {
	r.pending = r.pending || pending
	if what = cmp.Or(what, "a response from the servers"); !slices.Contains(r.missing, what) {
		r.missing = append(r.missing, what)
	}
}

// renderIdentities gives the task its tokens, as variables and as files.
func (r *renderer) renderIdentities(k *renderResult) {
	all := slices.Clone(r.spec.Identities)
	if r.spec.Identity != nil {
		all = append(all, *r.spec.Identity)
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
		if at := found.Token.Renew; at > 0 && (k.renewAt == 0 || at < k.renewAt) {
			k.renewAt = at
		}
		variable, file := "NOMAD_TOKEN", "nomad_token"
		if !own {
			variable, file = "NOMAD_TOKEN_"+identity.Name, "nomad_"+identity.Name+".jwt"
		}
		if identity.Env {
			k.given.Env[variable] = found.Token.Text
			if own {
				k.given.Env["CLUSTER_TOKEN"] = found.Token.Text
			}
		}
		if identity.File {
			relPath := r.spec.Name + "/secrets/" + file
			if identity.Filepath != "" {
				if named, err := resolveTaskPath(r.spec.Name, identity.Filepath, r.taskDirs); err == nil {
					relPath = named
				}
			}
			mode := fs.FileMode(0o600)
			if r.isolated && strings.HasPrefix(relPath, r.spec.Name+"/secrets/") {
				mode = 0o644 // an entrypoint may switch to any user, and the directories keep others out
			}
			k.files = append(k.files, renderedFile{description: "token " + file, path: relPath, text: []byte(found.Token.Text), owner: r.ownership(mode), userOwned: true,
				onChange: changePolicy{mode: cmp.Or(identity.ChangeMode, "noop"), signal: identity.ChangeSignal}})
		}
	}
}

// renderSecrets gives the task what its secret blocks name: `${secret.NAME.KEY}`.
func (r *renderer) renderSecrets(k *renderResult) error {
	for _, secret := range r.spec.Secrets {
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
			k.addMissing(fmt.Sprintf("variable %q does not exist: %s", at, template.HowToPut(cmp.Or(namespace, r.alloc.Namespace()), at)), false)
			continue
		}
		items := found.Variables[0].Items
		for _, key := range r.referencedKeys(secret.Name) {
			if _, exists := items[key]; !exists {
				k.addMissing(fmt.Sprintf("variable %q has no item %q: %s", at, key, strings.Replace(template.HowToPut(cmp.Or(namespace, r.alloc.Namespace()), at, key), " put ", " put -merge ", 1)), false)
			}
		}
		for key, value := range items {
			k.given.Secrets[secret.Name+"."+key] = value
		}
	}
	return nil
}

// secretReference is what names an item of a secret block.
var secretReference = regexp.MustCompile(`\$\{secret\.([\w-]+)\.([\w.-]+)\}`)

// referencedKeys are the items of the secret that the task's settings name.
func (r *renderer) referencedKeys(secret string) (keys []string) {
	spec := *r.spec
	spec.Templates = nil // their texts are not interpolated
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

// renderTemplate makes one file.
func (r *renderer) renderTemplate(ctx context.Context, root *os.Root, k *renderResult, t *cluster.Template) error {
	scope := r.alloc.TaskScopeWith(r.node, r.spec.Name, r.taskDirs, k.given)
	to := scope.Interpolate(t.DestPath)
	relPath, err := resolveTaskPath(r.spec.Name, to, r.taskDirs)
	if err != nil {
		return driver.Invalidf("render template: destination %w", err)
	}
	text, what := t.EmbeddedTmpl, "template "+to
	if to != t.DestPath {
		what = "template " + newRedactor(r.alloc, r.spec, k.given).text(to)
	}
	if text == "" && t.SourcePath != "" {
		if text, err = r.readSource(root, scope.Interpolate(t.SourcePath)); err != nil {
			return err
		}
	}
	env := scope.Env()
	ctx, cancel := context.WithTimeout(ctx, renderTimeout)
	defer cancel()
	result, err := template.Render(ctx, template.Template{Text: text, Left: t.LeftDelim, Right: t.RightDelim, Strict: t.ErrMissingKey}, template.World{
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

		Namespace: r.alloc.Namespace(),
	})
	k.lookups = append(k.lookups, result.Asked...)
	if err != nil && len(result.Asked) > 0 && ctx.Err() == nil { // another value may mend it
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
	if len(k.missing) > 0 {
		return nil
	}
	for _, gap := range result.Gaps {
		k.gaps = append(k.gaps, what+": "+gap)
	}
	mode, _ := strconv.ParseUint(cmp.Or(t.Perms, "0644"), 8, 12)
	owner := ownership{fs.FileMode(mode), -1, -1}
	userOwned := t.Uid == nil && t.Gid == nil && mode&0o004 == 0
	if userOwned {
		owner = r.ownership(owner.mode)
	}
	if t.Uid != nil {
		owner.uid = *t.Uid
	}
	if t.Gid != nil {
		owner.gid = *t.Gid
	}
	read := map[cluster.Lookup]*cluster.Found{}
	for _, q := range result.Asked {
		read[q], _ = r.find(q)
	}
	file := renderedFile{description: what, path: relPath, text: result.Text, owner: owner, userOwned: userOwned, inputs: read,
		onChange: changePolicy{cmp.Or(t.ChangeMode, "restart"), t.ChangeSignal, t.ChangeScript, t.Splay, t.Wait, t.Once}}
	k.files = append(k.files, file)
	if t.Envvars {
		variables, err := parseEnvTemplate(result.Text)
		if err != nil {
			return driver.Invalidf("render %s: env = true requires NAME=VALUE lines: %w", what, err)
		}
		for name, value := range variables {
			k.given.Files[name] = value
		}
	}
	return nil
}

// readSource is the text of a template that stands in a file, which artifacts may have brought.
func (r *renderer) readSource(root *os.Root, jobPath string) (string, error) {
	text, err := r.readFile(root, jobPath)
	if errors.Is(err, errOutsideAllocDir) {
		return "", driver.Invalidf("render template: source %w", err)
	}
	if errors.Is(err, fs.ErrNotExist) {
		hint := "fetch it with an artifact block, or inline it with data = <<EOF"
		if path.IsAbs(jobPath) && !r.allowHostFiles {
			hint += "; a host file requires `client { template { disable_file_sandbox = true } }` in the agent's configuration"
		}
		return "", driver.Invalidf("render template: source %.200q not found in the task directory: %s", jobPath, hint)
	}
	if errors.Is(err, errTooLarge) {
		return "", driver.Invalidf("render template: source %w: for a file that needs no rendering, use only an artifact block", err)
	}
	if err != nil {
		return "", fmt.Errorf("render template: read source: %w", err)
	}
	if bytes.IndexByte(text, 0) >= 0 && !bytes.HasPrefix(text, []byte("\xff\xfe")) && !bytes.HasPrefix(text, []byte("\xfe\xff")) { // UTF-16 is told to save it otherwise
		return "", driver.Invalidf("render template: source %.200q is not a text file: for a file that needs no rendering, use only an artifact block", jobPath)
	}
	return string(text), nil
}

// readFile is the text of a file that the job names: one of the task's, or any of the machine if the node permits that.
func (r *renderer) readFile(root *os.Root, jobPath string) ([]byte, error) {
	relPath, err := resolveTaskPath(r.spec.Name, jobPath, r.taskDirs)
	var text []byte
	if err == nil {
		text, err = readIn(root, relPath, maxTemplateSize)
	}
	if r.allowHostFiles && path.IsAbs(jobPath) && errors.Is(err, fs.ErrNotExist) {
		file, err := os.OpenFile(jobPath, os.O_RDONLY|nonBlocking, 0)
		if err != nil {
			return nil, err
		}
		return readAndClose(file, jobPath, maxTemplateSize)
	}
	return text, err
}

// ownership is the task's user.
func (r *renderer) ownership(mode fs.FileMode) ownership {
	uid, gid, ok := r.dirs.owner(r.spec.Name, cmp.Or(taskUser(r.alloc, r.spec, r.node), r.defaultUser))
	if !ok {
		uid, gid = -1, -1
	}
	return ownership{mode, uid, gid}
}

// write puts the files of the kit in place, but for those that are there already.
func (r *renderResult) write(dirs allocDir, which func(*renderedFile) bool) error {
	root, err := os.OpenRoot(string(dirs))
	if err != nil {
		return fmt.Errorf("write task files: %w", err)
	}
	defer root.Close()
	for i := range r.files {
		f := &r.files[i]
		if !which(f) {
			continue
		}
		if current, err := readIn(root, f.path, int64(len(f.text))); err == nil && bytes.Equal(current, f.text) {
			if info, err := root.Stat(f.path); err == nil && info.Mode().Perm() == f.owner.mode.Perm() {
				continue
			}
		}
		if err := replaceIn(root, f.path, f.text, f.owner); err != nil {
			return fmt.Errorf("write %s: %w", f.description, err)
		}
	}
	return nil
}

// newGaps are the gaps of the later kit that this one does not have.
func (r *renderResult) newGaps(later *renderResult) []string {
	return slices.DeleteFunc(slices.Clone(later.gaps), func(gap string) bool { return slices.Contains(r.gaps, gap) })
}

// changedFiles are the files that the later kit has otherwise and that are not there once and for all. One that is made of the same as before is the
// same, whatever chance or the time of day have made of it.
func (r *renderResult) changedFiles(later *renderResult) []*renderedFile {
	var files []*renderedFile
	for i := range later.files {
		f := &later.files[i]
		before := slices.IndexFunc(r.files, func(old renderedFile) bool { return old.path == f.path })
		if !f.onChange.once && (before < 0 || !bytes.Equal(r.files[before].text, f.text) && (f.inputs == nil || !reflect.DeepEqual(r.files[before].inputs, f.inputs))) {
			files = append(files, f)
		}
	}
	return files
}
