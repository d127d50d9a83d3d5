package manifest

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"unicode/utf16"
)

const object = "apiVersion: v1\nkind: ConfigMap\n"

// describe returns the line and the JSON of each document, without what object has, and the warnings.
func describe(r *Reader) string {
	var lines []string
	for _, d := range r.Documents {
		root := d.Root.Clone()
		if root.Str("kind") == "ConfigMap" {
			root.Delete("apiVersion", "kind")
		}
		lines = append(lines, fmt.Sprintf("%s %s", d.Position(d.Root.Line), root.JSON()))
	}
	return strings.Join(append(lines, r.Warnings...), "\n")
}

func inUTF16(text string) string {
	out := []byte{0xff, 0xfe}
	for _, unit := range utf16.Encode([]rune(text)) {
		out = append(out, byte(unit), byte(unit>>8))
	}
	return string(out)
}

func TestReadsManifestsAsPeopleHaveThem(t *testing.T) {
	for name, c := range map[string][2]string{
		"documents":    {"---\n# only a comment\n---\n" + object + "a: 1\n---\n---\n" + object + "a: x\n...\n", "f:4 {\"a\":1}\nf:9 {\"a\":\"x\"}"},
		"CRLF":         {"\ufeff" + strings.ReplaceAll(object+"a: |\n  x\n  y\n", "\n", "\r\n"), `f:1 {"a":"x\ny\n"}`},
		"UTF-16":       {inUTF16(object + "a: é\n"), `f:1 {"a":"é"}`},
		"literals":     {object + "a: [0644, 1.10, '1', true, yes, ~, 2026-01-01]\n", `f:1 {"a":["0644",1.10,"1",true,"yes",null,"2026-01-01"]}`},
		"anchors":      {object + "a: &a {x: 1, y: 2}\nb: {y: 3, <<: *a}\nc: {<<: [{x: 4}, *a]}\n", `f:1 {"a":{"x":1,"y":2},"b":{"x":1,"y":3},"c":{"x":4,"y":2}}`},
		"repeated":     {object + "a: 1\na: 2\n", "f:1 {\"a\":2}\nf:4: the key \"a\" is repeated, and its last value counts: remove one"},
		"empty anchor": {object + "a: &secret\nb: &b ''\n", "f:1 {\"a\":null,\"b\":\"\"}\nf:3: the value is empty, because & starts an anchor: quote a value that starts with &"},
		"flow style":   {`{"apiVersion": v1, kind: ConfigMap, a: [x,],}`, `f:1 {"a":["x"]}`},
		"JSON":         {"{\n\t\"apiVersion\": \"v1\", \"kind\": \"ConfigMap\", \"a\": \"\\/\\ud83d\\ude00\"}\n{\"apiVersion\":\"v1\",\"kind\":\"ConfigMap\"}", "f:1 {\"a\":\"/😀\"}\nf:3 {}"},
		"List":         {"apiVersion: v1\nkind: List\nitems:\n- {apiVersion: v1, kind: ConfigMap, a: 1}\n", `f:4 {"a":1}`},
		"typed list":   {"apiVersion: v1\nkind: ConfigMapList\nitems:\n- {a: 1}\n", `f:4 {"a":1}`},
		"Helm's note":  {"Pulled: example.org/shop:1\nDigest: sha256:0\n---\n# Source: shop/templates/a.yaml\n" + object, "f:5 {}"},
	} {
		var r Reader
		if err := r.Add("f", []byte(c[0])); err != nil || describe(&r) != c[1] {
			t.Errorf("%s: got the error %v and\n%s\nwant\n%s", name, err, describe(&r), c[1])
		}
	}
}

func aliasBomb(first string) string {
	text := object + "a0: &a0 " + first + "\n"
	for i := 1; i < 12; i++ {
		text += fmt.Sprintf("a%d: &a%[1]d [%s]\n", i, strings.Repeat(fmt.Sprintf("*a%d,", i-1), 9))
	}
	return text
}

func TestRefusesBadInput(t *testing.T) {
	for name, c := range map[string][2]string{
		"syntax":         {object + "a: [\n", "f: "},
		"truncated JSON": {"{\"kind\": \"Pod\",\n\"a\": ", "f:2: invalid JSON"},
		"no kind":        {object + "---\nreplicas: 3\n", "f:4: this is not a Kubernetes object"},
		"text":           {"Error: no such chart\n", "not a Kubernetes object"},
		"Compose":        {"services: {web: {image: a}}\n", "`cluster up`"},
		"template":       {object + "metadata:\n  name: {{ .Release.Name }}\n", "f:4: this is a template of a Helm chart: apply its chart with `cluster kube apply -p NAME --chart CHART`"},
		"kustomization":  {"resources: [a.yaml]\n", "`cluster kube apply -k"},
		"Latin-1":        {object + "a: \xe9\n", "UTF-8"},
		"many aliases":   {aliasBomb("x"), "exceed the limit"},
		"long aliases":   {aliasBomb(strings.Repeat("x", 1<<20)), "exceed the limit"},
		"tag":            {object + "a: !secret\n", "f:3: tags are not supported"},
		"unknown tag":    {object + "a: !!secret\n", "f:3: tags are not supported"},
		"unknown alias":  {object + "a: *secret\n", "unknown anchor; quote"},
		"own alias":      {object + "a: &a [*a]\n", "alias"},
		"depth":          {`{"a":` + strings.Repeat("[", 200) + strings.Repeat("]", 200) + "}", "nested more than 100 levels"},
		"objects":        {strings.Repeat(object+"---\n", MaxObjects+1), "limit of 5000 objects"},
		"bytes":          {strings.Repeat("#", MaxBytes+1), "limit of 32 MB"},
	} {
		if err := new(Reader).Add("f", []byte(c[0])); err == nil || !strings.Contains(err.Error(), c[1]) {
			t.Errorf("%s: got the error %v, want %q in it", name, err, c[1])
		}
	}
}

func TestReadsDirectories(t *testing.T) {
	for _, c := range []struct {
		files     map[string]string
		recursive bool
		want      string
	}{
		{map[string]string{"a.yaml": object, "b.YML": object, "README.md": "x", ".hidden.yaml": "x"}, false, "2 objects []"},
		{map[string]string{"a.yaml": object, "sub/b.yaml": object}, false, "sub are not read: add -R"},
		{map[string]string{"a.yaml": object, "sub/b.yaml": object, ".git/c.yaml": "x"}, true, "2 objects []"},
		{map[string]string{"Chart.yaml": "name: a", "values.yaml": ""}, false, "is a Helm chart: apply it with `cluster kube apply -p NAME --chart "},
		{map[string]string{"a.yaml": object, "kustomization.yaml": "resources: [./a.yaml]"}, false, "1 objects []"},
		{map[string]string{"a.yaml": object, "kustomization.yaml": "resources: [a.yaml]\nnamespace: b"}, false, "`cluster kube apply -k "},
		{map[string]string{"a.yaml": object, "unlisted.yaml": object, "kustomization.yaml": "resources: [a.yaml]"}, false, "`cluster kube apply -k "},
	} {
		dir := t.TempDir()
		for name, text := range c.files {
			file := filepath.Join(dir, name)
			if err := os.MkdirAll(filepath.Dir(file), 0o755); err != nil {
				t.Fatal(err)
			}
			if err := os.WriteFile(file, []byte(text), 0o644); err != nil {
				t.Fatal(err)
			}
		}
		var r Reader
		err := r.AddPath(dir, c.recursive)
		got := fmt.Sprint(len(r.Documents), " objects ", r.Warnings)
		if err != nil {
			got = err.Error()
		}
		if !strings.Contains(got, c.want) {
			t.Errorf("%q: got %q, want %q in it", c.files, got, c.want)
		}
	}
}

// FuzzReader requires that whatever is read survives being stored as JSON.
func FuzzReader(f *testing.F) {
	f.Add(object + "a: &a {x: [0x1f, .5, !!int x]}\nb: {<<: *a}\n")
	f.Add(`{"apiVersion":"v1","kind":"List","items":[{"apiVersion":"v1","kind":"Pod","a":[1e3,null]}]}`)
	f.Fuzz(func(t *testing.T, text string) {
		var r Reader
		if r.Add("f", []byte(text)) != nil {
			return
		}
		for _, d := range r.Documents {
			stored := d.Root.JSON()
			if again, err := ParseJSON(stored); err != nil || !bytes.Equal(again.JSON(), stored) {
				t.Errorf("%s is read back as %s, with the error %v", stored, again.JSON(), err)
			}
		}
	})
}
