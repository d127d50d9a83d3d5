package template

import (
	"os"
	"runtime"
	"strings"
	"testing"
	"unicode/utf8"
)

// typicalTemplate is a realistic configuration file.
const typicalTemplate = `# made by the cluster
listen = {{ env "PORT" }}
{{ with nomadVar "nomad/jobs/web" }}
user     = "{{ .user }}"
password = "{{ .password }}"
{{ end }}
{{ with secret "kv/data/db" }}database = "postgres://app:{{ .Data.data.password }}@db/app"{{ end }}
{{ range service "db" }}
server {{ .Address }}:{{ .Port }};{{ end }}
level = {{ keyOrDefault "app/config/level" "info" }}
`

func BenchmarkRender(b *testing.B) {
	environment := shopEnvironment().World()
	b.ReportAllocs()
	for b.Loop() {
		if got, err := Render(b.Context(), Template{Text: typicalTemplate}, environment); err != nil || got.Text == nil {
			b.Fatal(err)
		}
	}
}

// A node can have a thousand templates, and renders them all when it starts.
func TestRenderAllocatesLittle(t *testing.T) {
	environment := shopEnvironment().World()
	render := func() {
		if got, err := Render(t.Context(), Template{Text: typicalTemplate}, environment); err != nil || got.Text == nil {
			t.Fatal(err)
		}
	}
	if n := testing.AllocsPerRun(1000, render); n > 1000 {
		t.Errorf("a render makes %v allocations, want at most 1000", n)
	}
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	render()
	runtime.ReadMemStats(&after)
	if n := after.TotalAlloc - before.TotalAlloc; n > 1<<20 {
		t.Errorf("a render allocates %d bytes, want at most 1 MiB", n)
	}
}

// FuzzRender checks that any text renders or fails quickly and deterministically, with no secret in
// the error.
func FuzzRender(f *testing.F) {
	for _, name := range []string{"functions.txt", "sprig.txt"} {
		text, err := os.ReadFile("testdata/" + name)
		if err != nil {
			f.Fatal(err)
		}
		for line := range strings.Lines(string(text)) {
			source, _, _ := strings.Cut(line, " => ")
			if !strings.Contains(source, "bcrypt") { // slow by design
				f.Add(source, "")
			}
		}
	}
	f.Add(typicalTemplate, "{{")
	f.Add("a [[ env \"PORT\" ]]", "[[")
	f.Fuzz(func(t *testing.T, text, left string) {
		template := Template{Text: text, Left: left}
		got, err := Render(t.Context(), template, shopEnvironment().World())
		if err != nil && (got.Text != nil || strings.Contains(err.Error(), "geheim") && !strings.Contains(text, "geheim")) {
			t.Errorf("got %q gives %q and %v, want no output and no secret with an error", text, got.Text, err)
		}
		if err != nil && utf8.ValidString(text) && !utf8.ValidString(err.Error()) {
			t.Errorf("%q: error %q, want valid UTF-8", text, err)
		}
		w := shopEnvironment()
		w.unknown = true
		if got, _ := Render(t.Context(), template, w.World()); len(got.Asked) > 0 && got.Text != nil {
			t.Errorf("%q renders %q although lookups are pending", text, got.Text)
		}
	})
}
