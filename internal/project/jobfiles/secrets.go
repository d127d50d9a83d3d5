// This file moves a project's values out of its jobs, and into their variables.

package jobfiles

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/internal/project"
)

// secretBlock is the name of the secret block that reads the job's variable.
const secretBlock = "project"

// protectedOptions are the driver options whose values are replaced.
var protectedOptions = []string{"args", "auth", "command", "entrypoint", "labels"}

// protector replaces values in the tasks of one job.
type protector struct {
	file    *jobFile
	job     *project.Job
	version int // see project.Record.SecretVersions
}

// protect replaces the values in a task's environment, command line and templates with references.
func (p protector) protect(t *cluster.Task) {
	usesSecret := false
	inValue := func(text string) string {
		return p.replace(text, "${", "}", func(key string) string {
			usesSecret = true
			return "${secret." + secretBlock + "." + key + "}"
		})
	}
	if t.Env != nil {
		t.Env = mapTexts(t.Env, inValue).(map[string]string)
	}
	for _, option := range protectedOptions {
		if value, set := t.Config[option]; set {
			t.Config = with(t.Config, option, mapTexts(value, inValue))
		}
	}
	if usesSecret {
		t.Secrets = append(slices.Clip(t.Secrets), cluster.Secret{Name: secretBlock, Provider: "nomad", Path: p.job.Variable})
	}
	t.Templates = slices.Clone(t.Templates)
	for i := range t.Templates {
		if template := &t.Templates[i]; cmp.Or(template.LeftDelim, "{{") == "{{" && cmp.Or(template.RightDelim, "}}") == "}}" {
			template.EmbeddedTmpl = p.replace(template.EmbeddedTmpl, "{{", "}}", func(key string) string {
				return fmt.Sprintf("{{ with nomadVar `%s` }}{{ (index . `%s`).Value }}{{ end }}", p.job.Variable, key)
			})
		}
	}
}

// replace stores the values that occur in a text outside of the delimiters, and puts the references to their
// keys in their place. A text that the file has literally has no values.
func (p protector) replace(text, left, right string, reference func(key string) string) string {
	if len(p.file.values) == 0 || strings.Contains(p.file.text, `"`+text+`"`) {
		return text
	}
	names := lists.Sorted(maps.Keys(p.file.values), func(a, b string) int {
		return cmp.Or(len(p.file.values[b])-len(p.file.values[a]), cmp.Compare(a, b))
	})
	var out strings.Builder
	for rest := text; rest != ""; {
		length := 1
		i := slices.IndexFunc(names, func(name string) bool {
			value := p.file.values[name]
			return value != "" && strings.HasPrefix(rest, value) && (value == text || len(value) >= minEmbeddedLength)
		})
		switch end := strings.Index(rest, right); {
		case i >= 0 && !strings.HasSuffix(out.String(), left[:1]): // that would change the delimiter
			length = len(p.file.values[names[i]])
			out.WriteString(reference(p.addItem(names[i])))
		case strings.HasPrefix(rest, left) && end >= 0:
			length = end + len(right)
			fallthrough
		default:
			out.WriteString(rest[:length])
		}
		rest = rest[length:]
	}
	return out.String()
}

// minEmbeddedLength is the length below which a value in a longer text is taken for a coincidence.
const minEmbeddedLength = 4

func (p protector) addItem(name string) (key string) {
	if key = "var." + name; p.version > 0 {
		key += ".v" + strconv.Itoa(p.version)
	}
	p.job.Items[key] = project.Item{Value: p.file.values[name]}
	return key
}

// mapTexts returns a copy of a value of a task's config in which the strings are replaced.
func mapTexts(value any, replace func(string) string) any {
	switch v := value.(type) {
	case string:
		return replace(v)
	case map[string]string:
		next := maps.Clone(v)
		for key, text := range v {
			next[key] = replace(text)
		}
		return next
	case map[string]any:
		next := maps.Clone(v)
		for key, element := range v {
			next[key] = mapTexts(element, replace)
		}
		return next
	case []any:
		next := slices.Clone(v)
		for i, element := range v {
			next[i] = mapTexts(element, replace)
		}
		return next
	}
	return value
}

// exposedValues returns the names of the values that look like secrets, and are in the job's JSON.
func (f *jobFile) exposedValues(job []byte) (names []string) {
	const minSecretLength = 12
	for _, name := range slices.Sorted(maps.Keys(f.values)) {
		value := f.values[name]
		quoted, _ := json.Marshal(value) // a string cannot fail
		isImage := func(t *cluster.Task) bool { return strings.Contains(project.TaskImage(t).Reference, value) }
		if len(value) >= minSecretLength && bytes.Contains(job, quoted[1:len(quoted)-1]) && !strings.Contains(f.text, value) &&
			!slices.ContainsFunc(project.Tasks(f.Job), isImage) {
			names = append(names, name)
		}
	}
	return names
}
