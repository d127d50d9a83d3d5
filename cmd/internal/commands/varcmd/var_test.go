package varcmd

import (
	"encoding/json"
	"maps"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli/clitest"
	"github.com/cluster/cluster/server/api"
)

// TestParseImportFile parses exports from Vault and Consul, and env files.
func TestParseImportFile(t *testing.T) {
	large := strings.Repeat("eHh4", 15<<10) // 45 KB
	for _, c := range []struct{ name, text, path, want string }{
		{"Vault KV v2", `{"request_id": "1", "data": {"data": {"password": "a b", "port": 5432, "none": null}, "metadata": {"version": 3}}}`, "secret/db", `secret/db none="" password="a b" port="5432"`},
		{"Vault KV v1", `{"data": {"data": "x", "password": "a"}}`, "secret/db", `secret/db data="x" password="a"`},
		{"Vault, nested", `{"data": {"a": {"b": [1, 2]}}}`, "x", `x a="{\"b\":[1,2]}" note: "a" is not a string, so it is stored as JSON`},
		{"Vault, deleted", `{"data": {"data": null, "metadata": {"deletion_time": "x"}}}`, "x", `error: the latest version of the secret was deleted: export an older one with -version`},
		{"Vault, no path", `{"data": {"a": "b"}}`, "", `error: the file does not specify a variable path: add PATH after the file name; for a Vault secret at secret/db, use secret/db`},
		{"Vault, a list of names", `["a", "b"]`, "", "error: the JSON is not output of `vault kv get -format=json` or `consul kv export`"},
		{"INI", "[db]\nA=1\n", "x", "error: it starts with an INI section, which is not supported: convert the file to KEY=VALUE lines"},
		{"unquoted PEM", "KEY=-----BEGIN PRIVATE KEY-----\naHVudGVyMg==\n", "x", "error: line 1: KEY starts a PEM block without quotes: put the whole value in double quotes"},
		{"broken", `{"data": hunter2`, "x", "error: invalid JSON at byte 10"},
		{"Consul", `[{"key": "app/config/port", "flags": 0, "value": "ODA="}, {"key": "app/config/", "flags": 0, "value": ""}, {"key": "app/config/host", "flags": 0, "value": "YQ=="}, {"key": "top", "flags": 0, "value": "eA=="},
			{"key": "app.d/x", "flags": 0, "value": ""}]`, "",
			`app/config host="a" port="80"; app~2Ed x=""; top value="x" note: skipping "app/config/": empty directories are not supported`},
		{"Consul, a large folder", `[{"key": "a/b", "value": "` + large + `"}, {"key": "a/c", "value": "` + large + `"}]`, "", `a/b value 46080; a/c value 46080`},
		{"Consul, a large folder with a folder", `[{"key": "a/b", "value": "` + large + `"}, {"key": "a/b/x", "value": "eA=="}, {"key": "a/c", "value": "` + large + `"}]`, "",
			`a/c value 46080; a/b x="x"fault: "a" is too large for one variable, and "a/b" is already a directory`},
		{"Consul, too large", `[{"key": "a/b", "value": "` + large + large + `"}]`, "", `fault: variable "a": its items total 92161 bytes, which exceeds the limit of 65536: store large files elsewhere, or split them across variables`},
		{"Consul, binary value", `[{"key": "a/b", "value": "/w=="}]`, "", `fault: "a/b" is not valid UTF-8: store it as base64`},
		{"Consul, no base64", `[{"key": "a/b", "value": "hunter2!"}]`, "", "error: the value of \"a/b\" is not base64, which `consul kv export` uses"},
		{"env file", "# of the shop\nUSER=app\nexport PASSWORD='a # $b'\nURL=\"db://$USER:${PASSWORD}@${HOST:-db}\" # the whole\nEMPTY=\nCOST=5$ or $$6 # comment\nKEY=\"a\nb\\n\"\nYAML: x", "x",
			`x COST="5$ or $6" EMPTY="" KEY="a\nb\n" PASSWORD="a # $b" URL="db://app:a # $b@db" USER="app" YAML="x" note: line 9: YAML is written like YAML, but the file is parsed as an env file`},
		{"env file, duplicate key", "A=1\nA=2", "x", `x A="2" note: line 2: A overrides the value on line 1`},
		{"env file, value from the environment", "A=1\nHOME", "x", "error: line 2: the key has no value: write KEY=VALUE"},
		{"env file, value from the environment", "\nA=hunter2$HOME", "x", "error: line 2: the value of A refers to an unset variable: set it on an earlier line, or put the value in single quotes to keep a $"},
		{"env file, leading #", "A=#alerts", "x", `x A="#alerts"`},
		{"env file, CR line endings", "A=1\rB=2\r", "x", `x A="1" B="2"`},
		{"YAML, nested", "db:\n  password: one\n", "x", "error: line 1: nested and multi-line YAML is not supported: convert the file to KEY=VALUE lines"},
		{"YAML, folded", "a: 1\nnote: >-\n  see: below\n", "x", "error: line 2: nested and multi-line YAML is not supported: convert the file to KEY=VALUE lines"},
		{"Vault, surrogates", `{"data": {"a": "\ud83d\ude00 \\ud83d", "b": "\ud83d"}}`, "x", `error: the item "b" has an unpaired UTF-16 surrogate, which is not text: store it as base64`},
		{"env file, open quotes", "A=1\nB=\"hunter2\nC=3", "x", "error: line 2: the value of B has no closing quote: add one"},
		{"env file, two words", "hunter2 x", "x", "error: line 1: expected KEY=VALUE, with letters, digits and _.-[] in the key"},
		{"nothing", " \n", "x", "error: the file is empty"},
		{"comments alone", "# a", "x", "error: the file contains no items"},
		{"no path", "A=1", "a.b", `fault: invalid path "a.b": a variable path must be 1 to 128 letters, digits and the characters -_~/`},
	} {
		f, err := parseImportFile([]byte(c.text), c.path)
		var parts []string
		for _, v := range f.variables {
			text := v.Path
			for _, key := range slices.Sorted(maps.Keys(v.Items)) {
				if value := v.Items[key]; len(value) > 1000 {
					text += " " + key + " " + strconv.Itoa(len(value))
				} else {
					text += " " + key + "=" + strconv.Quote(value)
				}
			}
			parts = append(parts, text)
		}
		got := strings.Join(parts, "; ")
		for _, note := range f.notes {
			got += " note: " + note
		}
		for _, fault := range f.problems {
			got += "fault: " + fault
		}
		if err != nil {
			got += "error: " + err.Error()
		}
		if got != c.want {
			t.Errorf("%s:\n got %s\nwant %s", c.name, got, c.want)
		}
	}
}

// A file has the same meaning in every supported encoding.
func TestVariableFilesAcceptForeignEncodings(t *testing.T) {
	files := map[string]string{
		"spec.hcl":  "path = \"a\"\nitems {\n  key = \"café\"\n  n = 5\n}\n",
		"spec.json": "{\"Path\": \"a\",\n \"Items\": {\"key\": \"café\", \"n\": 5}}\n",
		"env":       "key=café\nn=5\n",
		"value":     "café\n",
	}
	for name, form := range map[string]func(string) string{
		"plain": func(text string) string { return text }, "PowerShell": clitest.AsPowerShell,
		"Notepad":          func(text string) string { return "\xef\xbb\xbf" + strings.ReplaceAll(text, "\n", "\r\n") },
		"no final newline": func(text string) string { return strings.TrimSuffix(text, "\n") },
	} {
		dir := t.TempDir()
		for file, text := range files {
			if err := os.WriteFile(filepath.Join(dir, file), []byte(form(text)), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		for _, args := range [][]string{{"put", filepath.Join(dir, "spec.hcl")}, {"put", "@" + filepath.Join(dir, "spec.json")}, {"import", filepath.Join(dir, "env"), "a"}, {"put", "a", "n=5", "key=@" + filepath.Join(dir, "value")}} {
			s := clitest.NewSession(t, Command)
			if out, status := s.Run(append([]string{"var"}, args...)...); status != 0 {
				t.Errorf("%s, %s: %d %s; want status 0", name, args, status, out)
			}
			out, _ := s.Run("var", "get", "-t", "{{.Items}}", "a")
			if out != "map[key:café n:5]\n" {
				t.Errorf("%s, %s: %q; want key:café and n:5", name, args, out)
			}
		}
	}
}

// TestVariablesKeepTheirBytes checks that a value is stored unchanged, or rejected without being
// printed.
func TestVariablesKeepTheirBytes(t *testing.T) {
	padding := strings.Repeat("# "+strings.Repeat("x", 1021)+"\n", 1024)
	for _, c := range []struct{ args, file, want, refusal string }{
		{args: "import FILE a", file: padding + "k=last\n", want: "last"},
		{args: "import FILE a", file: strings.Repeat(padding, 17), refusal: "exceeds the limit of 16 MB"},
		{args: "import FILE a", file: "k='a\r\nb\rc'\r\n", want: "a\r\nb\rc"},
		{args: "put a k=@FILE", file: "a\r\nb\r\n", want: "a\r\nb\r\n"},
		{args: "put a k=@FILE", file: "a\rb\n", want: "a\rb"},
		{args: "put -raw a k=@FILE", file: "\ufeffa\n", want: "\ufeffa\n"},
		{args: "put a k=Secret\xff", refusal: "not valid UTF-8"},
		{args: "put a @FILE", file: "items { k = 01234 }", want: "01234"},
		{args: "put a @FILE", file: "items = { k = -1.10 }", want: "-1.10"},
		{args: "put a @FILE", file: "items { k = 60 * 60 }", want: "3600"},
		{args: "put a @FILE", file: "items { k = 2026-01-15 }", refusal: "Put it in quotes"},
		{args: "put a @FILE", file: "items { k = Secret }", refusal: "Put it in quotes"},
		{args: "put a @FILE", file: "items { k = \"Secrete\u0301\" }", refusal: "Unicode NFC"},
		{args: "put a @FILE", file: `items { k = "a${Secret(1)}" }`, refusal: "unknown function"},
		{args: "put a @FILE", file: `{"Items": {"k": "Secret\udc00"}}`, refusal: "surrogate"},
	} {
		file := filepath.Join(t.TempDir(), "in")
		if err := os.WriteFile(file, []byte(c.file), 0o600); err != nil {
			t.Fatal(err)
		}
		args := []string{"var"}
		for arg := range strings.FieldsSeq(c.args) {
			args = append(args, strings.Replace(arg, "FILE", file, 1))
		}
		s := clitest.NewSession(t, Command)
		out, status := s.Run(args...)
		if (status != 0) != (c.refusal != "") || !strings.Contains(out, c.refusal) || strings.Contains(out, "Secret") {
			t.Errorf("%s of %.40q: status %d: %s, want error %q and no secret", c.args, c.file, status, out, c.refusal)
		}
		if status != 0 {
			continue
		}
		if got, _ := s.Run("var", "get", "-t", `{{printf "%q" .Items.k}}`, "a"); got != strconv.Quote(c.want)+"\n" {
			t.Errorf("%s of %.40q: stored %s, want %q", c.args, c.file, got, c.want)
		}
	}
}

// FuzzVariableFile checks that `var put` reads the output of `var get -out hcl`, and that no input
// crashes it or leaks a value in an error.
func FuzzVariableFile(f *testing.F) {
	for _, text := range []string{"", "a ${b} $${c} %{d} $$${e}", "\\ \" \n\r\t\x00", "café \u2028", "\u2000 e\u0301"} {
		f.Add(text, text)
	}
	f.Fuzz(func(t *testing.T, key, value string) {
		key, value = strings.ToValidUTF8(key, "?"), strings.ToValidUTF8(value, "?")
		if key == "" {
			key = "x"
		}
		v := &cluster.Variable{Namespace: "default", Path: "a/b", ModifyIndex: 7, Items: map[string]string{key: value}}
		text, format := variableHCL(v), "hcl"
		if !survivesHCL(v) && strings.ContainsFunc(key+value, func(r rune) bool { return r >= 0x300 }) { // HCL normalizes Unicode
			whole, err := json.Marshal(v)
			if err != nil {
				t.Fatal(err)
			}
			text, format = string(whole), "json"
		}
		got, err := parseVariable([]byte(text), "v."+format, format)
		if err != nil || got.Path != v.Path || got.ModifyIndex != 7 || !maps.Equal(got.Items, v.Items) {
			t.Errorf("%q = %q round-trips to %+v, %v:\n%s", key, value, got, err, text)
		}
		_, _ = parseVariable([]byte(value), "v", "")
	})
}

func FuzzForeignFile(f *testing.F) {
	for _, text := range []string{`{"data": {"data": {"a": "b"}, "metadata": {}}}`, `[{"key": "a/b", "value": "eA=="}]`, "A=1\nB=\"$A ${C:-x}\"\n", "A='b", "A=${", "A=$"} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		found, err := parseImportFile([]byte(text), "")
		if err != nil {
			found, err = parseImportFile([]byte(text), "a/b")
		}
		if err == nil && len(found.variables)+len(found.notes)+len(found.problems) == 0 && strings.Trim(text, " \t\r\n[]") != "" {
			t.Errorf("%q: no variable, note or problem", text)
		}
		for _, v := range found.variables {
			if cluster.CheckVariablePath(v.Path) != nil || v.CheckItems() != nil {
				t.Errorf("%q: %+v cannot be stored", text, v)
			}
		}
	})
}

// The command is terminated if the lock cannot be renewed.
func TestLostLockTerminatesCommand(t *testing.T) {
	t.Parallel()
	s := clitest.NewSession(t, Command)
	write := s.Fake.Handlers[api.VariableWrite]
	s.Fake.Handlers[api.VariableWrite] = func(path string, q url.Values, body []byte) (any, error) {
		if q.Has("lock-renew") {
			return nil, cluster.Errorf(cluster.CodeConflict, `{"Path": %q, "Lock": {"ID": ""}}`, path)
		}
		return write(path, q, body)
	}
	// Both the shell and its child print "on" if they survive.
	out, status := s.Run("var", "lock", "-ttl", "10s", "a", "(sleep 60; echo on) & wait; echo on")
	if status != 1 || !strings.Contains(out, "the command was terminated") || strings.Contains(out, "on\n") {
		t.Errorf("%d: %s, want status 1 and a terminated command", status, out)
	}
}

// A waiter retries only when the variable changes, even if re-encryption has left the variable's
// own index behind the store's.
func TestLockWaiterRetriesOnlyOnChange(t *testing.T) {
	t.Parallel()
	s := clitest.NewSession(t, Command)
	w := s.Fake
	w.Index, w.Seen = 100, 100
	held, asked := true, 0
	w.Steps = append(w.Steps, func() { held = false })
	write := w.Handlers[api.VariableWrite]
	w.Handlers[api.VariableRead] = func(path string, _ url.Values, _ []byte) (any, error) {
		return cluster.Variable{Path: path, ModifyIndex: 50}, nil
	}
	w.Handlers[api.VariableWrite] = func(path string, q url.Values, body []byte) (any, error) {
		if asked++; held && asked < 10 {
			return nil, cluster.Errorf(cluster.CodeConflict, `{"Path": %q, "ModifyIndex": 50, "Lock": {"ID": ""}}`, path)
		}
		return write(path, q, body)
	}
	if out, status := s.Run("var", "lock", "a", "true"); status != 0 || held || asked > 4 {
		t.Errorf("%d requests, status %d; want at most 4, status 0 and the lock released: %s", asked, status, out)
	}
}
