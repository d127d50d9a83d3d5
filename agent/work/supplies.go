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

// supplier makes what a task is given of what is known of the cluster. It looks nothing up and writes nothing.
type supplier struct {
	alloc *cluster.Allocation
	spec  *cluster.Task
	node  *cluster.Node
	dirs  allocDir
	seen  cluster.TaskDirs
	known map[cluster.Lookup]*cluster.Found // while a kit is made
	plain bool                              // without the files of its templates

	machine  bool   // templates may read any file of the machine
	isolated bool   // the task has a file system of its own
	user     string // that its driver runs it as by default
}

// kit is what a task is given at a moment.
type kit struct {
	given   cluster.Given
	files   []kitFile
	asked   []cluster.Lookup
	known   map[cluster.Lookup]*cluster.Found // what it was made of
	missing []string                          // what is waited for, in words; none: the kit is complete
	gaps    []string                          // what templates were to print and is not there, in words
	asking  bool                              // … and of something the servers were not asked yet
	renew   int64                             // when the first of its tokens is to be asked for anew, 0: never
}

// kitFile is one file of it, and what follows when another takes its place.
type kitFile struct {
	what      string // in words, for the task's diary
	place     string // in the allocation's directory
	text      []byte
	owner     ownership
	userOwned bool                              // it belongs to the task's user, who could not read it otherwise
	read      map[cluster.Lookup]*cluster.Found // what it was made of
	change    change
}

// change is what follows when a file is another one while its task runs.
type change struct {
	mode   string // noop, restart, signal or script
	signal string
	script *cluster.ChangeScript
	splay  time.Duration
	wait   *cluster.WaitConfig
	once   bool // the first one stays
}

// longestRender bounds how long one template is made.
const longestRender = 30 * time.Second

// maxTemplate is how long the text of a template may be that stands in a file.
const maxTemplate = 4 << 20

// make makes the kit of what is known at one moment. An error says that it can never be made so: templates are wrong, or paths.
func (s supplier) make(ctx context.Context, known map[cluster.Lookup]*cluster.Found) (k kit, err error) {
	s.known, k.known = known, known
	k.given = cluster.Given{Env: map[string]string{}, Secrets: map[string]string{}, Files: map[string]string{}}
	s.identities(&k)
	if err := s.secrets(&k); err != nil {
		return k, err
	}
	if len(k.missing) > 0 || s.plain { // templates may name what the environment does not have yet
		return k, nil
	}
	root, err := os.OpenRoot(string(s.dirs))
	if err != nil {
		return k, fmt.Errorf("render templates: %w", err)
	}
	defer root.Close()
	for i := range s.spec.Templates {
		if err := s.template(ctx, root, &k, &s.spec.Templates[i]); err != nil {
			return k, err
		}
	}
	return k, nil
}

// find is what is known of the lookup.
func (s *supplier) find(q cluster.Lookup) (*cluster.Found, bool) {
	return s.known[q], s.known[q] != nil
}

// lookUp is what is known of the lookup; nil if nothing is.
func (s *supplier) lookUp(k *kit, q cluster.Lookup) *cluster.Found {
	k.asked = append(k.asked, q)
	found, known := s.find(q)
	if !known {
		k.wait("", true)
		return nil
	}
	if found.Refused != "" {
		k.wait(found.Refused, false)
		return nil
	}
	return found
}

func (k *kit) wait(what string, asking bool) {
	k.asking = k.asking || asking
	if what = cmp.Or(what, "a response from the servers"); !slices.Contains(k.missing, what) {
		k.missing = append(k.missing, what)
	}
}

// identities gives the task its tokens, as variables and as files.
func (s *supplier) identities(k *kit) {
	all := slices.Clone(s.spec.Identities)
	if s.spec.Identity != nil {
		all = append(all, *s.spec.Identity)
	}
	for _, identity := range all {
		if !identity.Env && !identity.File {
			continue
		}
		own := identity.Name == "" || identity.Name == cluster.DefaultIdentity
		found := s.lookUp(k, cluster.Lookup{Kind: cluster.LookupIdentity, Name: cmp.Or(identity.Name, cluster.DefaultIdentity)})
		if found == nil || found.Token == nil {
			continue
		}
		if at := found.Token.Renew; at > 0 && (k.renew == 0 || at < k.renew) {
			k.renew = at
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
			place := s.spec.Name + "/secrets/" + file
			if identity.Filepath != "" {
				if named, err := placeOf(s.spec.Name, identity.Filepath, s.seen); err == nil {
					place = named
				}
			}
			mode := fs.FileMode(0o600)
			if s.isolated && strings.HasPrefix(place, s.spec.Name+"/secrets/") {
				mode = 0o644 // an entrypoint may switch to any user, and the directories keep others out
			}
			k.files = append(k.files, kitFile{what: "token " + file, place: place, text: []byte(found.Token.Text), owner: s.owner(mode), userOwned: true,
				change: change{mode: cmp.Or(identity.ChangeMode, "noop"), signal: identity.ChangeSignal}})
		}
	}
}

// secrets gives the task what its secret blocks name: `${secret.NAME.KEY}`.
func (s *supplier) secrets(k *kit) error {
	for _, secret := range s.spec.Secrets {
		namespace, _ := secret.Config["namespace"].(string)
		at := secret.Path
		if secret.Provider == "vault" {
			var err error
			if at, err = template.SecretPath(at); err != nil {
				return driver.Invalidf("%w", err)
			}
		}
		found := s.lookUp(k, cluster.Lookup{Kind: cluster.LookupVariable, Namespace: namespace, Name: at})
		if found == nil {
			continue
		}
		if len(found.Variables) == 0 {
			k.wait(fmt.Sprintf("variable %q does not exist: %s", at, template.HowToPut(cmp.Or(namespace, s.alloc.Namespace()), at)), false)
			continue
		}
		items := found.Variables[0].Items
		for _, key := range s.named(secret.Name) {
			if _, there := items[key]; !there {
				k.wait(fmt.Sprintf("variable %q has no item %q: %s", at, key, strings.Replace(template.HowToPut(cmp.Or(namespace, s.alloc.Namespace()), at, key), " put ", " put -merge ", 1)), false)
			}
		}
		for key, value := range items {
			k.given.Secrets[secret.Name+"."+key] = value
		}
	}
	return nil
}

// secretName is what names an item of a secret block.
var secretName = regexp.MustCompile(`\$\{secret\.([\w-]+)\.([\w.-]+)\}`)

// named are the items of the secret that the task's settings name.
func (s *supplier) named(secret string) (keys []string) {
	spec := *s.spec
	spec.Templates = nil // their texts are not interpolated
	text, err := json.Marshal(spec)
	if err != nil {
		return nil
	}
	for _, found := range secretName.FindAllSubmatch(text, -1) {
		if key := string(found[2]); string(found[1]) == secret && !slices.Contains(keys, key) {
			keys = append(keys, key)
		}
	}
	return keys
}

// template makes one file.
func (s *supplier) template(ctx context.Context, root *os.Root, k *kit, t *cluster.Template) error {
	scope := s.alloc.TaskScopeWith(s.node, s.spec.Name, s.seen, k.given)
	to := scope.Interpolate(t.DestPath)
	place, err := placeOf(s.spec.Name, to, s.seen)
	if err != nil {
		return driver.Invalidf("render template: destination %w", err)
	}
	text, what := t.EmbeddedTmpl, "template "+to
	if to != t.DestPath {
		what = "template " + hushOf(s.alloc, s.spec, k.given).text(to)
	}
	if text == "" && t.SourcePath != "" {
		if text, err = s.source(root, scope.Interpolate(t.SourcePath)); err != nil {
			return err
		}
	}
	env := scope.Env()
	ctx, cancel := context.WithTimeout(ctx, longestRender)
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
		File: func(at string) ([]byte, error) { return s.read(root, at) },
		Find: s.find,
		Now:  time.Now(),

		Namespace: s.alloc.Namespace(),
	})
	k.asked = append(k.asked, result.Asked...)
	if err != nil && len(result.Asked) > 0 && ctx.Err() == nil { // another value may mend it
		k.wait(fmt.Sprintf("a change to the data that %s reads: %v", what, err), false)
		return nil
	}
	if err != nil {
		return driver.Invalidf("render %s: %w", what, err)
	}
	for _, q := range result.Asked {
		if _, known := s.find(q); !known {
			k.wait("", true)
		}
	}
	for _, missing := range result.Missing {
		k.wait(missing.Why, false)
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
		owner = s.owner(owner.mode)
	}
	if t.Uid != nil {
		owner.uid = *t.Uid
	}
	if t.Gid != nil {
		owner.gid = *t.Gid
	}
	read := map[cluster.Lookup]*cluster.Found{}
	for _, q := range result.Asked {
		read[q], _ = s.find(q)
	}
	file := kitFile{what: what, place: place, text: result.Text, owner: owner, userOwned: userOwned, read: read,
		change: change{cmp.Or(t.ChangeMode, "restart"), t.ChangeSignal, t.ChangeScript, t.Splay, t.Wait, t.Once}}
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

// source is the text of a template that stands in a file, which artifacts may have brought.
func (s *supplier) source(root *os.Root, written string) (string, error) {
	text, err := s.read(root, written)
	if errors.Is(err, errOutside) {
		return "", driver.Invalidf("render template: source %w", err)
	}
	if errors.Is(err, fs.ErrNotExist) {
		hint := "fetch it with an artifact block, or inline it with data = <<EOF"
		if path.IsAbs(written) && !s.machine {
			hint += "; a host file requires `client { template { disable_file_sandbox = true } }` in the agent's configuration"
		}
		return "", driver.Invalidf("render template: source %.200q not found in the task directory: %s", written, hint)
	}
	if errors.Is(err, errTooLong) {
		return "", driver.Invalidf("render template: source %w: for a file that needs no rendering, use only an artifact block", err)
	}
	if err != nil {
		return "", fmt.Errorf("render template: read source: %w", err)
	}
	if bytes.IndexByte(text, 0) >= 0 && !bytes.HasPrefix(text, []byte("\xff\xfe")) && !bytes.HasPrefix(text, []byte("\xfe\xff")) { // UTF-16 is told to save it otherwise
		return "", driver.Invalidf("render template: source %.200q is not a text file: for a file that needs no rendering, use only an artifact block", written)
	}
	return string(text), nil
}

// read is the text of a file that the job names: one of the task's, or any of the machine if the node permits that.
func (s *supplier) read(root *os.Root, written string) ([]byte, error) {
	place, err := placeOf(s.spec.Name, written, s.seen)
	var text []byte
	if err == nil {
		text, err = readIn(root, place, maxTemplate)
	}
	if s.machine && path.IsAbs(written) && errors.Is(err, fs.ErrNotExist) {
		file, err := os.OpenFile(written, os.O_RDONLY|nonBlocking, 0)
		if err != nil {
			return nil, err
		}
		return readFile(file, written, maxTemplate)
	}
	return text, err
}

// owner is the task's user.
func (s *supplier) owner(mode fs.FileMode) ownership {
	uid, gid, ok := s.dirs.owner(s.spec.Name, cmp.Or(taskUser(s.alloc, s.spec, s.node), s.user))
	if !ok {
		uid, gid = -1, -1
	}
	return ownership{mode, uid, gid}
}

// write puts the files of the kit in place, but for those that are there already.
func (k *kit) write(dirs allocDir, which func(*kitFile) bool) error {
	root, err := os.OpenRoot(string(dirs))
	if err != nil {
		return fmt.Errorf("write task files: %w", err)
	}
	defer root.Close()
	for i := range k.files {
		f := &k.files[i]
		if !which(f) {
			continue
		}
		if there, err := readIn(root, f.place, int64(len(f.text))); err == nil && bytes.Equal(there, f.text) {
			if about, err := root.Stat(f.place); err == nil && about.Mode().Perm() == f.owner.mode.Perm() {
				continue
			}
		}
		if err := replaceIn(root, f.place, f.text, f.owner); err != nil {
			return fmt.Errorf("write %s: %w", f.what, err)
		}
	}
	return nil
}

// lost are the gaps of the later kit that this one does not have.
func (k *kit) lost(later *kit) []string {
	return slices.DeleteFunc(slices.Clone(later.gaps), func(gap string) bool { return slices.Contains(k.gaps, gap) })
}

// news are the files that the later kit has otherwise and that are not there once and for all. One that is made of the same as before is the
// same, whatever chance or the time of day have made of it.
func (k *kit) news(later *kit) []*kitFile {
	var news []*kitFile
	for i := range later.files {
		f := &later.files[i]
		before := slices.IndexFunc(k.files, func(old kitFile) bool { return old.place == f.place })
		if !f.change.once && (before < 0 || !bytes.Equal(k.files[before].text, f.text) && (f.read == nil || !reflect.DeepEqual(k.files[before].read, f.read))) {
			news = append(news, f)
		}
	}
	return news
}
