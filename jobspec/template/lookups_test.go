package template

import (
	"context"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/cluster/cluster/cluster"
)

func formatLookups(asked []cluster.Lookup) string {
	var all []string
	for _, l := range asked {
		all = append(all, string(l.Kind)+":"+l.Name)
	}
	slices.Sort(all)
	return strings.Join(all, " ")
}

// All lookups are requested in one pass, even those inside blocks that depend on unresolved
// lookups.
func TestOnePassRequestsAllLookups(t *testing.T) {
	for text, want := range map[string]string{
		`{{ with nomadVar "a" }}{{ with secret "kv/data/b" }}{{ .Data.data.x }}{{ end }}{{ range service "c" }}{{ end }}{{ end }}`: "service:c variable:a variable:kv/b",
		`{{ if keyExists "a/b" }}{{ key "c" }}{{ else }}{{ key (print "d" (env "PORT")) }}{{ end }}`:                               "variable:a variable:a/b variable:c variable:d8080",
		`{{ index (service "a") 0 }}{{ index (nomadService "b") 0 }}`:                                                              "service:a service:b",
		`{{ range services }}{{ range service .Name }}{{ end }}{{ end }}`:                                                          "services:",
		`{{ (secret "kv/a").Data.x | printf "%s%s" (key "b") }}`:                                                                   "variable:b variable:kv/a",
		`{{ define "t" }}{{ with key . }}{{ key "b" }}{{ end }}{{ end }}{{ template "t" "a" }}`:                                    "variable:a variable:b",
		`{{ ls "a" }}{{ tree "b/" }}{{ secrets "kv" }}{{ nomadVarList "c" }}{{ nodes }}`:                                           "nodes: paths:c paths:kv/ variables:a variables:b",
	} {
		w := shopEnvironment()
		w.unknown = true
		got, err := Render(t.Context(), Template{Text: text}, w.World())
		if err != nil || got.Text != nil || len(got.Missing) > 0 || formatLookups(got.Asked) != want {
			t.Errorf("%s\n asks for %s, want %s (%q, %v, %v)", text, formatLookups(got.Asked), want, got.Text, got.Missing, err)
		}
	}
}

// Once there is output, only the lookups that were executed are watched.
func TestOutputDependsOnlyOnExecutedLookups(t *testing.T) {
	text := `{{ if keyExists "app/config/none" }}{{ key "other" }}{{ end }}{{ key "app/config/port" }}`
	got, err := Render(t.Context(), Template{Text: text}, shopEnvironment().World())
	if want := "variable:app/config variable:app/config/none"; err != nil || string(got.Text) != "80" || formatLookups(got.Asked) != want {
		t.Errorf("gives %q and depends on %s, want %s (%v)", got.Text, formatLookups(got.Asked), want, err)
	}
}

// Missing data is awaited, with the command that creates it. Functions that can report absence do
// not wait.
func TestMissingValuesAreAwaited(t *testing.T) {
	for text, want := range map[string]string{
		`{{ with nomadVar "nomad/jobs/api" }}{{ .user }}{{ if .tls }}{{ .key | toUpper }}{{ end }}{{ end }}`: `variable "nomad/jobs/api" does not exist: cluster var put nomad/jobs/api user=VALUE tls=VALUE key=VALUE`,
		`{{ nomadVar "a@ops" }}`: `variable "a" in namespace "ops" does not exist: cluster var put -namespace ops a KEY=VALUE`,
		`{{ with secret "kv.v2/data/x" }}{{ .Data.data.a }}{{ end }}`:                       `secret "kv.v2/data/x": variable "kv~2Ev2/x" does not exist: cluster var put kv~2Ev2/x a=VALUE`,
		`{{ with secret "pki/issue/web" "common_name=w" }}{{ .Data.certificate }}{{ end }}`: `secret "pki/issue/web": Vault's dynamic secrets are not supported, so store a static value: cluster var put pki/issue/web certificate=VALUE`,
		`{{ with secret "db/creds/web" }}{{ .Data.username }}{{ end }}`:                     `secret "db/creds/web": Vault's dynamic secrets are not supported, so store a static value: cluster var put db/creds/web username=VALUE`,
		`{{ with pkiCert "pki/issue/web" }}{{ .Key }}{{ end }}`:                             `pkiCert "pki/issue/web": Vault's dynamic secrets are not supported, so store a static value: cluster var put pki/issue/web certificate=VALUE private_key=VALUE issuing_ca=VALUE`,
		`{{ with $s := secret "kv/x" }}{{ $s.Data.data.a }}{{ index .Data.data "b-c" }}{{ printf "%s" (.Data.d | toUpper) }}{{ range service "db" }}{{ .Port }}{{ end }}{{ end }}`: `secret "kv/x": variable "kv/x" does not exist: cluster var put kv/x a=VALUE b-c=VALUE d=VALUE`,
		`{{ with (secret "kv/x").Data.data }}{{ .password }}{{ end }}`:   `secret "kv/x": variable "kv/x" does not exist: cluster var put kv/x password=VALUE`,
		`{{ key "app/config/none" }}`:                                    `key "app/config/none" does not exist: cluster var put app/config/none value=VALUE`,
		`{{ range safeLs "none" }}{{ end }}`:                             `there are no keys under "none": cluster var put none KEY=VALUE`,
		`{{ nomadVarListSafe "none" }}`:                                  `there are no variables under "none"`,
		`{{ with nomadVar "a" }}{{ else }}{{ mustEnv "none" }}{{ end }}`: `variable "a" does not exist: cluster var put a KEY=VALUE`,
		`{{ key "barred/x" }}`:                                           `the task may not read variable "barred": the policy web lacks read`,
		`{{ keyOrDefault "barred" "x" }}`:                                `the task may not read variable "barred": the policy web lacks read`,
		`{{ service "barred" }}`:                                         `the task may not read service "barred": the policy web lacks read`,
		`{{ ls "none" }}{{ tree "none" }}{{ service "none" }}{{ keyExists "none" }}{{ secrets "none" }}{{ nomadVarList "none" }}{{ nomadVarExists "none" }}`: "",
	} {
		w := shopEnvironment()
		w.refused = map[string]string{"barred": "the policy web lacks read"}
		got, err := Render(t.Context(), Template{Text: text}, w.World())
		var why []string
		for _, m := range got.Missing {
			why = append(why, m.Why)
		}
		if err != nil && !strings.Contains(text, "mustEnv") || strings.Join(why, "; ") != want || (got.Text == nil) != (want != "") {
			t.Errorf("%s\n waits for %s\n      want %s (%q, %v)", text, strings.Join(why, "; "), want, got.Text, err)
		}
	}
}

func TestStrict(t *testing.T) {
	text := "{{ with secret \"kv/db\" }}\n{{ .Data.nothing }}{{ end }}"
	got, err := Render(t.Context(), Template{Text: text}, shopEnvironment().World())
	if err != nil || string(got.Text) != "\n<no value>" {
		t.Errorf("got %q, %v; want \"<no value>\"", got.Text, err)
	}
	got, err = Render(t.Context(), Template{Text: text, Strict: true}, shopEnvironment().World())
	if want := `line 2: key "nothing" not found (at .Data.nothing)`; err == nil || err.Error() != want || formatLookups(got.Asked) != "variable:kv/db" {
		t.Errorf("gives %q, %v, and depends on %v, want %s", got.Text, err, got.Asked, want)
	}
}

// No error reveals a secret, whatever the template does with it.
func TestErrorsOmitValues(t *testing.T) {
	for _, expression := range []string{
		`range .`, `parseInt .`, `parseBool .`, `parseFloat .`, `parseJSON .`, `parseYAML .`, `base64Decode .`, `add 1 .`, `index . .`, `index (list 1) .`, `slice . 1 99`,
		`fail .`, `eq 1 .`, `eq (list 1) .`, `printf "%d" . | parseInt`, `loop .`, `regexMatch (print "(" .) "a"`, `atoi . | index (list 1)`, `semver .`, `file .`, `sockaddr .`,
		`call .`, `.x`, `toDate "2006" . | parseInt`, `b64dec . | parseInt`, `service (print "a|" .)`, `mustToJson . | mustFromJson | parseInt`, `dig "a" . "b" | parseInt`,
		`decryptAES . .`, `genPrivateKey . | parseInt`, `mustEnv .`, `secret (print "a/b?version=" .)`, `nomadService 1 . 3`, `template .`, `sprig_mustRegexMatch (print "(" .) "a"`, `timestamp . .`,
	} {
		end := ""
		if strings.HasPrefix(expression, "range") {
			end = "{{ end }}"
		}
		text := `{{ with (nomadVar "nomad/jobs/web").password.Value }}{{ ` + expression + ` }}` + end + `{{ end }}`
		_, err := Render(t.Context(), Template{Text: text}, shopEnvironment().World())
		if err != nil && strings.Contains(err.Error(), "geheim") {
			t.Errorf("%s: the error shows a secret: %v", expression, err)
		}
		if err != nil {
			t.Log(expression, ": ", err)
		}
	}
}

func TestErrorMessages(t *testing.T) {
	for text, want := range map[string]string{
		"a\n{{ if true }}\nb": "line 3: a block is not closed: {{ end }} is missing",
		"a\n{{ end }}":        "line 2: unexpected {{ end }} without an open block",
		"{{ env \"X\"\nb":     "line 2: the action on line 1 is not closed: }} is missing",
		"\n{{ range service \"db\" }}{{ .Adress }}{{ end }}": "line 2: no field Adress in a service instance: did you mean Address? (at .Adress)",
		"{{ with service \"db\" }}{{ .Address }}{{ end }}":   "line 1: no field Address in a list: use range to iterate over it, or index to get one element (at .Address)",
		"{{ toUpper }}":           "line 1: toUpper takes 1 argument, got 0 (at toUpper)",
		"{{ toUpper (list 1) }}":  "line 1: toUpper expects a string as its first argument, got a list (at toUpper (list 1))",
		"{{ $x }}":                `line 1: undefined variable "$x"`,
		"{{ template \"none\" }}": `line 1: template "none" not defined (at {{template "none"}})`,
		"{{ index (list 1) 3 }}":  "line 1: index: out of range (at index (list 1) 3)",
		"{{ with nomadVar \"nomad/jobs/web\" }}{{ if eq .user \"ann\" }}{{ end }}{{ end }}": "line 1: eq compares only strings and numbers: use .Value for the string of an item (at eq .user \"ann\")",
		"{{ define \"a\" }}\n{{ nothing }}{{ end }}":                                        `line 2: unknown function "nothing"`,
	} {
		if _, err := Render(t.Context(), Template{Text: text}, shopEnvironment().World()); err == nil || err.Error() != want {
			t.Errorf("%s\n got %v\n want %s", text, err, want)
		}
	}
}

// A leading byte-order mark is removed. Line endings and invalid UTF-8 are preserved.
func TestBOMIsRemovedAndOtherBytesKept(t *testing.T) {
	text := "\ufeffa={{ env \"PORT\" }}\r\n{{ if true -}}\r\nb\r\n{{- end }}\r\n\xe4\x00\r\n"
	got, err := Render(t.Context(), Template{Text: text}, shopEnvironment().World())
	if want := "a=8080\r\nb\r\n\xe4\x00\r\n"; err != nil || string(got.Text) != want {
		t.Errorf("gives %q, %v, want %q", got.Text, err, want)
	}
	if got, err := Render(t.Context(), Template{}, shopEnvironment().World()); err != nil || got.Text == nil || len(got.Text) > 0 {
		t.Errorf("empty template: got %q, %v; want empty output", got.Text, err)
	}
}

func TestCanceledContextStopsRender(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := Render(ctx, Template{Text: `{{ range 1000000 }}{{ end }}`}, shopEnvironment().World()); err == nil || !strings.Contains(err.Error(), "took too long") {
		t.Errorf("got %v, want \"took too long\"", err)
	}
}

func TestConcurrentRenders(t *testing.T) {
	environment := shopEnvironment().World()
	text := `{{ scratch.Set "a" 1 }}{{ range service "db" }}{{ .Port | add 1 }}{{ end }}{{ list 1 | uniq }}{{ with nomadVar "nomad/jobs/web" }}{{ toYAML . }}{{ end }}`
	var group sync.WaitGroup
	for range 8 {
		group.Go(func() {
			for range 50 {
				if got, err := Render(t.Context(), Template{Text: text}, environment); err != nil || string(got.Text) != "5433[1]password: geheim\nuser: ann" {
					t.Errorf("got %q, %v; want the same output as a single render", got.Text, err)
				}
			}
		})
	}
	group.Wait()
}
