package jobspec_test

import (
	"bytes"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/jobspec"
)

// corpus returns the job files of one kind in the external corpus, the directory in CLUSTER_CORPUS.
// It has valid/NAME.hcl with NAME.json (the expected job), NAME.vars and NAME.files/;
// invalid/NAME.hcl; oddities/, with surprising cases that INDEX.tsv explains; and gaps/, with
// features that the valid files do not use.
func corpus(t *testing.T, kind string) []string {
	t.Helper()
	root := os.Getenv("CLUSTER_CORPUS")
	if root == "" {
		t.Skip("CLUSTER_CORPUS is not set: it names a directory of real job files")
	}
	files, err := filepath.Glob(filepath.Join(root, kind, "*.hcl"))
	if err != nil || len(files) == 0 {
		t.Fatalf("no job files in %s: %v", filepath.Join(root, kind), err)
	}
	return files
}

func parseFile(t *testing.T, path string) (*jobspec.Result, error) {
	t.Helper()
	c, err := corpusConfig(path)
	if err != nil {
		t.Fatal(err)
	}
	c.Random = bytes.NewReader(make([]byte, 1<<16))
	return jobspec.Parse(c)
}

// corpusConfig returns the Config for a job file and its companion files.
func corpusConfig(path string) (c jobspec.Config, err error) {
	base := strings.TrimSuffix(path, ".hcl")
	c.Dirs = []string{base + ".files"}
	c.File.Name = filepath.Base(path)
	if c.File.Text, err = os.ReadFile(path); err != nil {
		return c, err
	}
	values, err := os.ReadFile(base + ".vars")
	if errors.Is(err, fs.ErrNotExist) {
		return c, nil
	}
	c.VariableFiles = []jobspec.File{{Name: filepath.Base(base) + ".vars", Text: values}}
	return c, err
}

func TestCorpusValid(t *testing.T) {
	for _, path := range corpus(t, "valid") {
		result, err := parseFile(t, path)
		if err != nil {
			t.Errorf("%s: refused: %v", filepath.Base(path), err)
			continue
		}
		checkLocated(t, path, result)
		checkSupported(t, result)
		want, err := os.ReadFile(strings.TrimSuffix(path, ".hcl") + ".json")
		source, _ := os.ReadFile(path)
		if err != nil || bytes.Contains(source, []byte("uuidv4")) {
			continue
		}
		for _, d := range compareJSON(t, want, result.Job, true) {
			t.Errorf("%s: %s", filepath.Base(path), d)
		}
	}
}

// checkSupported checks that real files are refused only for another region or a CSI plugin, and have only
// the known warnings about ineffective settings.
func checkSupported(t *testing.T, result *jobspec.Result) {
	t.Helper()
	begins := func(d jobspec.Diagnostic, all ...string) bool {
		return slices.ContainsFunc(all, func(words string) bool { return strings.HasPrefix(d.Text, words) })
	}
	for _, d := range result.Refused {
		if !begins(d, "region = ", `the "csi_plugin" block`) {
			t.Errorf("unexpected refusal: %s", d)
		}
	}
	for _, d := range result.Warnings {
		if strings.Contains(d.Text, "not supported") && !begins(d, `the "vault" block`, `the "consul" block`, `"all_at_once"`, `"meta"`) {
			t.Errorf("unexpected warning: %s", d)
		}
	}
}

// checkLocated checks that every diagnostic has the file's name and a line.
func checkLocated(t *testing.T, path string, result *jobspec.Result) {
	t.Helper()
	for _, d := range append(result.Refused, result.Warnings...) {
		if d.File != filepath.Base(path) || d.Line == 0 {
			t.Errorf("%s: the diagnostic has no file and line: %s", filepath.Base(path), d)
		}
	}
}

func TestCorpusInvalid(t *testing.T) {
	for _, path := range corpus(t, "invalid") {
		result, err := parseFile(t, path)
		if err == nil {
			t.Errorf("%s: accepted %+v, want an error", filepath.Base(path), result.Job)
			continue
		}
		if !strings.Contains(err.Error(), filepath.Base(path)+":") {
			t.Errorf("%s: no file and line: %v", filepath.Base(path), err)
		}
	}
}

// TestCorpusOddities checks that files are accepted or rejected as the index specifies, and that
// accepted ones have the expected warnings.
func TestCorpusOddities(t *testing.T) {
	accepts := map[string]bool{}
	index, err := os.ReadFile(filepath.Join(filepath.Dir(corpus(t, "oddities")[0]), "INDEX.tsv"))
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(index)) {
		if columns := strings.Split(line, "\t"); len(columns) > 2 {
			accepts[columns[0]] = columns[1] == "ok" && columns[2] == "ok"
		}
	}
	for _, path := range corpus(t, "oddities") {
		name := filepath.Base(path)
		result, err := parseFile(t, path)
		if accepted, known := accepts[name]; !known || accepted != (err == nil) {
			t.Errorf("%s: want accepted: %t; %v", name, accepted, err)
		}
		if err != nil {
			continue
		}
		checkLocated(t, path, result)
		if len(result.Warnings) == 0 {
			t.Errorf("%s: no warning", name)
		}
		if want, err := os.ReadFile(strings.TrimSuffix(path, ".hcl") + ".json"); err == nil {
			for _, d := range compareJSON(t, want, result.Job, false) {
				t.Errorf("%s: %s", name, d)
			}
		}
	}
}

func TestCorpusGaps(t *testing.T) {
	for _, path := range corpus(t, "gaps") {
		result, err := parseFile(t, path)
		if err != nil {
			t.Errorf("%s: %v", filepath.Base(path), err)
			continue
		}
		checkLocated(t, path, result)
		want, err := os.ReadFile(strings.TrimSuffix(path, ".hcl") + ".json")
		if err != nil {
			t.Fatal(err)
		}
		for _, d := range compareJSON(t, want, result.Job, false) {
			t.Errorf("%s: %s", filepath.Base(path), d)
		}
	}
}

// serverSetFields are set by a server, or intentionally differ from Nomad.
var serverSetFields = map[string]bool{
	"Provider": true, "CreateIndex": true, "ModifyIndex": true, "JobModifyIndex": true, "SubmitTime": true, "Status": true,
	"StatusDescription": true, "Stable": true, "Version": true, "VersionTag": true, "ConsulToken": true, "VaultToken": true,
	"VaultNamespace": true, "ConsulNamespace": true, "NomadTokenID": true, "ParentID": true, "Dispatched": true,
	"DispatchIdempotencyToken": true, "Payload": true, "Region": true, "UI": true,
}

// compareJSON lists the differences from the expected job. Extra fields count only if whole is set.
func compareJSON(t *testing.T, raw []byte, job *cluster.Job, whole bool) []string {
	t.Helper()
	stored, err := json.Marshal(job)
	if err != nil {
		t.Fatal(err)
	}
	var want, have map[string]any
	if err := json.Unmarshal(raw, &want); err != nil {
		t.Fatal(err)
	}
	if err := json.Unmarshal(stored, &have); err != nil {
		t.Fatal(err)
	}
	if inner, ok := want["Job"].(map[string]any); ok {
		want = inner
	}
	return diffJSON(want, have, "", whole)
}

func diffJSON(want, have any, path string, whole bool) []string {
	if isEmpty(want) && (!whole || isEmpty(have)) {
		return nil
	}
	wantObject, ok1 := want.(map[string]any)
	haveObject, ok2 := have.(map[string]any)
	if ok1 && ok2 {
		keys := map[string]bool{}
		for k := range wantObject {
			keys[k] = true
		}
		for k := range haveObject {
			keys[k] = true
		}
		var all []string
		for _, k := range slices.Sorted(maps.Keys(keys)) {
			if !serverSetFields[k] {
				all = append(all, diffJSON(wantObject[k], haveObject[k], path+"."+k, whole)...)
			}
		}
		return all
	}
	wantList, ok1 := want.([]any)
	haveList, ok2 := have.([]any)
	if ok1 && ok2 && len(wantList) == len(haveList) {
		var all []string
		for i := range wantList {
			all = append(all, diffJSON(wantList[i], haveList[i], fmt.Sprintf("%s[%d]", path, i), whole)...)
		}
		return all
	}
	if !reflect.DeepEqual(want, have) {
		return []string{fmt.Sprintf("%s: want %.80v, have %.80v", path, want, have)}
	}
	return nil
}

func isEmpty(value any) bool {
	switch v := value.(type) {
	case nil:
		return true
	case string:
		return v == ""
	case float64:
		return v == 0
	case bool:
		return !v
	case []any:
		return !slices.ContainsFunc(v, func(item any) bool { return item != nil })
	case map[string]any:
		for _, item := range v {
			if !isEmpty(item) {
				return false
			}
		}
		return true
	}
	return false
}

// BenchmarkCorpus parses and validates real job files: all of them in turn, and the longest.
//
// For the largest file, HCL's lexer and parser take 63 % of the time.
func BenchmarkCorpus(b *testing.B) {
	root := os.Getenv("CLUSTER_CORPUS")
	if root == "" {
		b.Skip("CLUSTER_CORPUS is not set: it names a directory of real job files")
	}
	paths, err := filepath.Glob(filepath.Join(root, "valid", "*.hcl"))
	if err != nil || len(paths) == 0 {
		b.Fatalf("no job files in %s: %v", root, err)
	}
	all := make([]jobspec.Config, len(paths))
	longest := 0
	for i, path := range paths {
		if all[i], err = corpusConfig(path); err != nil {
			b.Fatal(err)
		}
		if len(all[i].File.Text) > len(all[longest].File.Text) {
			longest = i
		}
	}
	parse := func(c jobspec.Config) {
		c.Random = rand.Reader
		if _, err := jobspec.Parse(c); err != nil {
			b.Fatal(err)
		}
	}
	b.Run("all", func(b *testing.B) {
		for i := 0; b.Loop(); i++ {
			parse(all[i%len(all)])
		}
	})
	b.Run("longest", func(b *testing.B) {
		b.SetBytes(int64(len(all[longest].File.Text)))
		for b.Loop() {
			parse(all[longest])
		}
	})
}
