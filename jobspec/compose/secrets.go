// This file keeps secret values out of jobs: environment values, arguments, secrets and configs go
// into the job's variable.

package compose

import (
	"cmp"
	"encoding/base64"
	"fmt"
	"path"
	"regexp"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/compose-spec/compose-go/v2/types"
	"golang.org/x/text/unicode/norm"

	"github.com/cluster/cluster/internal/text/hclblock"
)

// secretBlock is the name of the secret block that reads the job's variable.
const secretBlock = "compose"

// itemKey matches the keys that ${secret.NAME.KEY} can refer to.
var itemKey = regexp.MustCompile(`^\w[\w-]*(\.\w[\w-]*)*$`)

// addItem stores a value in the job's variable, and returns its key.
func (t *taskBuilder) addItem(key string, item Item) string {
	if t.service.Name != t.owner.Name && !item.External {
		key = t.service.Name + "." + key
	}
	if !itemKey.MatchString(key) {
		key = "item." + uniqueSlug(key, 40)
	}
	if version := t.Record.SecretVersions[t.job.ID]; version > 0 && !item.External {
		key += ".v" + strconv.Itoa(version)
	}
	t.job.Items[key] = item
	return key
}

// value returns the expression for a value: the value itself if the Compose files contain it
// literally, and otherwise a reference to an item. An item is also the only way to keep a node from
// expanding ${…}, and HCL from normalizing Unicode.
func (t *taskBuilder) value(literal bool, key, value string) hclblock.Expression {
	if value == "" || literal && utf8.ValidString(value) && !strings.Contains(value, "${") && norm.NFC.IsNormalString(value) {
		return hclblock.Quote(value)
	}
	if !utf8.ValidString(value) {
		t.fail(t.key(), "the value of %s is not UTF-8: save its file as UTF-8", key)
	}
	t.usesSecret = true
	return hclblock.Reference("secret." + secretBlock + "." + t.addItem(key, Item{Value: value, Literal: literal}))
}

// arguments translates the words of a command line.
func (t *taskBuilder) arguments(key string, words []string) (all []hclblock.Expression) {
	for i, word := range words {
		all = append(all, t.value(t.Literals[word], key+".arg"+strconv.Itoa(i), word))
	}
	return all
}

func (t *taskBuilder) environment() {
	env := map[string]hclblock.Expression{}
	for _, name := range sortedKeys(t.service.Environment) {
		if value := t.service.Environment[name]; value != nil {
			env[name] = t.value(t.Literals[name+"="+*value], name, *value)
		}
	}
	if len(env) > 0 {
		t.task.Blocks = append(t.task.Blocks, hclblock.Map("env", env))
	}
}

// secretFiles mounts the service's secrets, and those of its configs that are not local files.
func (t *taskBuilder) secretFiles() {
	for _, use := range t.service.Secrets {
		target := cmp.Or(use.Target, use.Source)
		if !path.IsAbs(target) {
			target = path.Join("/run/secrets", target)
		}
		t.secretFile("secrets", types.FileReferenceConfig(use), types.FileObjectConfig(t.Project.Secrets[use.Source]), target)
	}
	for _, use := range t.service.Configs {
		source, target := t.Project.Configs[use.Source], path.Join("/", cmp.Or(use.Target, use.Source))
		if source.External && source.File != "" {
			t.warn([]string{"configs", use.Source}, "external and file contradict each other: remove one")
		}
		if source.File == "" || use.Mode != nil || use.UID+use.GID != "" {
			t.secretFile("configs", types.FileReferenceConfig(use), types.FileObjectConfig(source), target)
		} else if t.Files.Kind(source.File) == Missing {
			t.fail([]string{"configs", use.Source, "file"}, "%s does not exist: create it", source.File)
		} else {
			t.ship(source.File, target)
		}
	}
}

// secretFile renders a secret or config from the job's variable, and mounts it read-only.
func (t *taskBuilder) secretFile(section string, use types.FileReferenceConfig, source types.FileObjectConfig, target string) {
	at := []string{section, use.Source}
	item := Item{Value: source.Content, File: source.File, External: bool(source.External)}
	switch {
	case source.File != "":
		content, err := t.Files.Read(source.File)
		if err != nil {
			t.fail(append(at, "file"), "%w", err)
		}
		item.Value = string(content)
	case source.Environment != "":
		value, set := t.Project.Environment[source.Environment]
		if !set && source.Content == "" {
			t.fail(append(at, "environment"), "the environment variable %s is not set: export it, or add it to .env", source.Environment)
		}
		item.Value = cmp.Or(source.Content, value)
	}
	decode := ""
	if !utf8.ValidString(item.Value) || strings.ContainsRune(item.Value, 0) {
		item, decode = Item{Value: base64.StdEncoding.EncodeToString([]byte(item.Value)), File: item.File, Base64: true}, " | base64Decode"
	}
	name := use.Source
	if item.External { // as in Compose, the name selects the stored value
		name = cmp.Or(source.Name, name)
	}
	key := t.addItem(section+"."+name, item)
	file := "secrets/" + uniqueSlug(target, 40)
	template := t.task.Block("template").Put("destination", file).Put("change_mode", "noop")
	template.Put("data", fmt.Sprintf("{{ with nomadVar `%s` }}{{ (index . `%s`).Value%s }}{{ end }}", t.job.Variable, key, decode))
	mode := types.FileMode(0o444)
	if use.Mode != nil {
		mode = *use.Mode
	}
	template.Put("perms", fmt.Sprintf("%04o", uint32(mode)))
	for _, owner := range [][2]string{{"uid", use.UID}, {"gid", use.GID}} {
		if id, err := strconv.ParseUint(owner[1], 10, 31); err == nil {
			template.Put(owner[0], id)
		} else if owner[1] != "" {
			t.fail(t.key(section, use.Source), "%s %q is not a number: use the numeric ID", owner[0], owner[1])
		}
	}
	t.bind(file, target, "ro")
}
