// This file lets stored files stand in for those that a repository lacks, such as an .env file that
// Git ignores. Their content stays in memory.

package composefile

import (
	"cmp"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/dotenv"
	"github.com/compose-spec/compose-go/v2/types"

	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/internal/project/projectdir"
	"github.com/cluster/cluster/jobspec/compose"
)

// IsFileItem reports whether an item of Options.Stored is a file. Its key is then the file's path.
func IsFileItem(key string) bool { return strings.HasPrefix(key, ".") || strings.Contains(key, "/") }

// MissingFile is an env_file, label_file, secret or config in use that neither exists nor is stored.
type MissingFile struct {
	Path string   // absolute
	Key  []string // where the Compose files name it
}

// storedItems is Options.Stored during a load.
type storedItems struct {
	dir      string
	items    map[string]string
	values   map[string]string // the items that are not files
	keys     map[string]string // of the files, by absolute path
	used     map[string]bool   // by key
	twins    [][2]string       // pairs of keys that name the same file
	mistyped []string          // the keys of values that have the name of a file in use
}

func newStoredItems(o Options) *storedItems {
	s := &storedItems{dir: o.Dir, items: o.Stored, values: map[string]string{}, keys: map[string]string{}, used: map[string]bool{}}
	for _, key := range slices.Sorted(maps.Keys(o.Stored)) {
		switch other := s.keys[s.path(key)]; {
		case !IsFileItem(key):
			s.values[key] = o.Stored[key]
		case other == "" || o.Stored[other] == "":
			s.keys[s.path(key)] = key
		case o.Stored[key] != "" && o.Stored[key] != o.Stored[other]:
			s.twins = append(s.twins, [2]string{other, key})
		}
	}
	return s
}

func (s *storedItems) path(name string) string {
	return filepath.Clean((&projectdir.Files{Dir: s.dir}).Path(name))
}

// find returns the key of a file's item, or "", and notes that it is used. An empty item only replaces a missing file.
func (s *storedItems) find(name string) string {
	key := s.keys[s.path(name)]
	if key != "" && s.items[key] == "" && !s.isMissing(name) { // that is how an item is removed
		return ""
	}
	s.used[key] = true
	if base := filepath.Base(name); key == "" && s.values[base] != "" && isFileName(base) && s.path(base) == s.path(name) {
		s.mistyped = lists.AppendUnique(s.mistyped, base)
	}
	return key
}

func (s *storedItems) isMissing(name string) bool {
	return name != "" && (&projectdir.Files{Dir: s.dir}).Kind(name) == project.Missing
}

// withStoredEnvironment adds the stored values, and those of a stored .env file, to the environment
// for interpolation.
func (p *Project) withStoredEnvironment(o Options) (Options, error) {
	o.Environ = slices.Concat(o.Environ, lists.KeyValues(p.stored.values))
	key := p.stored.find(dotenv.DotEnv)
	if key == "" {
		return o, nil
	}
	values := map[string]string{}
	err := p.parseStored(key, "", values, types.NewMapping(o.Environ).Resolve)
	o.Environ, o.EnvFiles = append(lists.KeyValues(values), o.Environ...), []string{os.DevNull}
	return o, err
}

var lineInError = regexp.MustCompile(`(?:: line |:)(\d+): `)

// parseStored adds the entries of a stored env file to values. It replaces the library's errors and
// warnings, which quote parts of the file.
func (p *Project) parseStored(key, format string, values map[string]string, lookup dotenv.LookupFn) error {
	before := len(p.Warnings)
	err := dotenv.ParseWithFormat(strings.NewReader(strings.TrimPrefix(p.stored.items[key], "\ufeff")), key, values, lookup, format)
	if len(p.Warnings) > before {
		p.Warnings = lists.AppendUnique(p.Warnings[:before], "the stored file "+key+" uses a variable that is not set, so that part is empty: "+
			"set the variable, or put values with a literal $ in single quotes")
	}
	if err == nil {
		return nil
	}
	place := ""
	if found := lineInError.FindStringSubmatch(err.Error()); found != nil {
		place = " in line " + found[1]
	}
	return fmt.Errorf("the stored file %s has an invalid entry%s: check its names, quotes and variables, and store it again", key, place)
}

// storedFormat starts the format of an env_file entry that is not read from its path.
const storedFormat = "stored "

// useStoredEnvFiles redirects the env_file entries of the enabled services.
func (p *Project) useStoredEnvFiles() {
	for _, name := range p.ServiceNames() {
		all := [][]types.EnvFile{p.Services[name].EnvFiles}
		for _, hook := range p.Services[name].PreStart {
			all = append(all, hook.EnvFiles)
		}
		for _, files := range all {
			for i, file := range files {
				if parse := p.storedEnvParser(file); parse != nil {
					files[i] = types.EnvFile{Path: os.DevNull, Format: storedFormat + file.Format + " " + file.Path}
					dotenv.RegisterFormat(files[i].Format, parse) // under logMu
				} else if bool(file.Required) && p.stored.isMissing(file.Path) {
					p.addMissing(file.Path, "services", name, "env_file")
				}
			}
		}
	}
}

// storedEnvParser returns the parser that stands in for an env file, or nil. The values belong to
// the project's .env file, so no other file gets them.
func (p *Project) storedEnvParser(file types.EnvFile) dotenv.Parser {
	s := p.stored
	key, isDotEnv := s.find(file.Path), file.Path == s.path(dotenv.DotEnv)
	if key == "" && !(isDotEnv && bool(file.Required) && len(s.values) > 0 && s.isMissing(file.Path)) {
		return nil
	}
	return func(_ io.Reader, _ string, values map[string]string, lookup func(string) (string, bool)) error {
		if key == "" {
			maps.Copy(values, s.values)
			return nil
		}
		own := map[string]string{}
		err := p.parseStored(key, file.Format, own, func(name string) (string, bool) {
			value, set := lookup(name)
			if _, redefined := own[name]; !set && !redefined {
				value, set = values[name] // from the service's earlier files
			}
			return value, set
		})
		for name, value := range own {
			if override, set := s.values[name]; set && isDotEnv {
				value = override
			}
			values[name] = value
		}
		return err
	}
}

// useStoredLabelFiles gives the enabled services the labels of their stored files.
func (p *Project) useStoredLabelFiles() {
	for _, name := range p.ServiceNames() {
		s := p.Services[name]
		err := p.mergeLabelFiles(name, &s.ContainerSpec)
		for i := range s.PreStart {
			err = cmp.Or(err, p.mergeLabelFiles(name, &s.PreStart[i].ContainerSpec))
		}
		if p.Services[name] = s; err != nil {
			p.Problems = append(p.Problems, compose.Problem{Key: []string{"services", name, "label_file"}, Text: err.Error(), Fatal: true})
		}
	}
}

// mergeLabelFiles reads all of a container's label files if one is stored, because later ones take
// precedence. The local ones stay listed, and readServiceFiles reports their errors.
func (p *Project) mergeLabelFiles(service string, spec *types.ContainerSpec) error {
	labels, local := types.Mapping{}, []string(nil)
	for _, file := range spec.LabelFiles {
		if p.stored.find(file) != "" {
			continue
		}
		if local = append(local, file); p.stored.isMissing(file) {
			p.addMissing(file, "services", service, "label_file")
		}
	}
	if len(local) == len(spec.LabelFiles) {
		return nil
	}
	all := spec.LabelFiles
	spec.LabelFiles = local
	for _, file := range all {
		own := map[string]string{}
		if key := p.stored.find(file); key == "" {
			own, _ = dotenv.ReadFile(file, labels.Resolve)
		} else if err := p.parseStored(key, "", own, labels.Resolve); err != nil {
			return err
		}
		maps.Copy(labels, own)
	}
	maps.Copy(labels, spec.Labels)
	spec.Labels = types.Labels(labels)
	return nil
}

// checkStoredKeys reports the items that do not have the effect that their keys suggest. An empty one counts as removed.
func (p *Project) checkStoredKeys() {
	s := p.stored
	for _, twin := range s.twins {
		p.Problems = append(p.Problems, compose.Problem{Fatal: true,
			Text: fmt.Sprintf("the stored files %s and %s have the same path and differ: store the outdated one empty, as in `%s=`", twin[0], twin[1], twin[1])})
	}
	for _, key := range s.mistyped {
		p.Warnings = append(p.Warnings, fmt.Sprintf("the item %s is a value, not a stored file: store it as ./%[1]s, and empty the item with `%[1]s=`", key))
	}
	for _, key := range slices.Sorted(maps.Keys(s.items)) {
		if IsFileItem(key) && s.items[key] != "" && !s.used[s.keys[s.path(key)]] {
			p.Warnings = append(p.Warnings, "the stored file "+key+" is not used: name it by the path that an env_file, label_file, secret, config or "+
				"bind mount has, relative to the project's directory (a file in a missing directory needs :ro), or empty it with `"+key+"=`")
		}
	}
}

func (p *Project) addMissing(name string, key ...string) {
	file := p.stored.path(name)
	if !slices.ContainsFunc(p.Missing, func(m MissingFile) bool { return m.Path == file }) {
		p.Missing = append(p.Missing, MissingFile{file, key})
	}
}

// StoredEntries returns the values in a stored file, by name, as far as it can be read as an env file.
func StoredEntries(text string) map[string]string {
	values, ignored := map[string]string{}, []string(nil)
	_ = collectWarnings(&ignored, func() error { // Load reports the errors of env files
		return dotenv.ParseWithFormat(strings.NewReader(strings.TrimPrefix(text, "\ufeff")), "", values, types.Mapping{}.Resolve, "")
	})
	return values
}
