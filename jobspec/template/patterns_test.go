package template

import (
	"os"
	"strings"
	"testing"
)

// TestPatterns renders realistic templates. Each case has a name, a template and the expected
// output.
func TestPatterns(t *testing.T) {
	text, err := os.ReadFile("testdata/patterns.txt")
	if err != nil {
		t.Fatal(err)
	}
	for _, scenario := range strings.Split(strings.TrimSuffix(string(text), "\n"), "\n==== ")[1:] {
		name, body, _ := strings.Cut(scenario, "\n")
		source, want, ok := strings.Cut(body, "\n---- gives\n")
		if !ok {
			t.Fatalf("%s: no result", name)
		}
		t.Run(name, func(t *testing.T) {
			template := Template{Text: source + "\n"}
			if strings.Contains(name, "delimiters") {
				template.Left, template.Right = "[[", "]]"
			}
			got, err := Render(t.Context(), template, shopEnvironment().World())
			if err != nil || string(got.Text) != want+"\n" {
				t.Errorf("gives\n%s\n%v %v\nwant\n%s", got.Text, err, got.Missing, want)
			}
		})
	}
}
