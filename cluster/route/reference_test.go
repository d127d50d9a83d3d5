package route

import (
	"flag"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"
)

const page = "../../docs/reference/ingress-tags.md"

// The generated tables of the reference page must match the keys. Each follows a marker comment,
// and -rewrite updates them.
func TestReferencePage(t *testing.T) {
	text, err := os.ReadFile(page)
	if err != nil {
		t.Fatal(err)
	}
	made := string(text)
	tables := map[string]string{
		"matchers":     matcherTable(),
		"routers":      keyTable(routerKeys, "routers."),
		"services":     keyTable(serviceKeys, "services."),
		"middlewares":  keyTable(middlewareKeys, "middlewares."),
		"ingress tags": pairTable("ingress.", nativeKeys),
		"urlprefix":    pairTable("", fabioOptions),
	}
	for _, name := range slices.Sorted(maps.Keys(tables)) {
		mark := "<!-- generated table: " + name + " -->\n"
		before, rest, found := strings.Cut(made, mark)
		if !found {
			t.Errorf("%s has no table of %s", page, name)
			continue
		}
		for strings.HasPrefix(rest, "|") {
			_, rest, _ = strings.Cut(rest, "\n")
		}
		made = before + mark + tables[name] + rest
	}
	if made == string(text) {
		return
	}
	if flag.Lookup("rewrite").Value.String() != "true" {
		t.Fatalf("%s differs from the code: go test ./cluster/route -rewrite", page)
	}
	if err := os.WriteFile(page, []byte(made), 0o644); err != nil {
		t.Fatal(err)
	}
}

func keyTable(words []tagKey, prefix string) string {
	var table strings.Builder
	table.WriteString("| Option | Protocols | Description |\n|---|---|---|\n")
	for _, w := range words {
		if strings.HasPrefix(w.name, "middlewares.ipwhitelist") {
			continue // the same as ipallowlist
		}
		here := w.doc
		if w.set == nil {
			here = "no effect: " + here
		}
		of := "HTTP"
		for _, also := range []string{TCP, UDP} {
			if strings.Contains(w.protocols, also) {
				of += ", " + strings.ToUpper(also)
			}
		}
		name := strings.TrimPrefix(w.name, prefix)
		if strings.HasSuffix(name, ".*") {
			name = strings.TrimSuffix(name, "*") + "…"
		}
		fmt.Fprintf(&table, "| `%s` | %s | %s |\n", name, of, strings.ReplaceAll(here, "|", "\\|"))
	}
	return table.String()
}

func matcherTable() string {
	rows := map[string]string{}
	for _, m := range matchers {
		of := map[string]string{HTTP: "HTTP", TCP: "TCP", HTTP + TCP: "HTTP, TCP"}[m.protocols]
		rows[m.name] = fmt.Sprintf("| ``%s`` | %s | %s |\n", strings.ReplaceAll(strings.Replace(m.example, "Headers", "Header", 1), "|", "\\|"), of, m.doc)
	}
	return "| Matcher | Protocols | Matches |\n|---|---|---|\n" + strings.Join(slices.Collect(func(yield func(string) bool) {
		for _, name := range slices.Sorted(maps.Keys(rows)) {
			if !yield(rows[name]) {
				return
			}
		}
	}), "")
}

func pairTable(prefix string, words []struct{ name, doc string }) string {
	table := "| Option | Description |\n|---|---|\n"
	for _, w := range words {
		table += fmt.Sprintf("| `%s%s` | %s |\n", prefix, w.name, w.doc)
	}
	return table
}
