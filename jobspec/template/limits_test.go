package template

import (
	"runtime"
	"runtime/debug"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/internal/testhost"
)

type abuseCase struct{ text, want string }

// budget returns a fraction of the real budget, so that cases that exhaust it finish quickly. Cases
// that depend on the real limits get all of it.
func (c abuseCase) budget() budget {
	if c.want == "-" || strings.HasPrefix(c.want, "line 2") || strings.HasPrefix(c.want, "output exceeds") {
		return budget{maxWork, maxValueBytes}
	}
	return budget{maxWork / 30, maxValueBytes / 10}
}

// Endless, deeply nested and memory-hungry templates are stopped quickly, with a reason and with
// little memory.
func TestAbusiveTemplatesAreStopped(t *testing.T) {
	testhost.Slow(t)
	nested := func(n int, open, inside, end string) string {
		return strings.Repeat(open, n) + inside + strings.Repeat(end, n)
	}
	for name, c := range map[string]abuseCase{
		"no end":                           {"a\n{{ range 1000000000000 }}{{ end }}", "line 2: the template did not finish"},
		"endless loop with work":           {`{{ range 1000000000000 }}{{ print "a" }}{{ end }}`, "line 1"},
		"endless loop without output":      {`{{ range 1000000000 }}` + strings.Repeat(`{{ if 0 }}{{ end }}`, 10_000) + `{{ end }}`, "did not finish"},
		"ranges in ranges":                 {nested(12, `{{ range 1000 }}`, "", `{{ end }}`), "did not finish"},
		"loop":                             {`{{ range loop 1000000000000 }}x{{ end }}`, "loop exceeds the limit of 1000000 iterations"},
		"loop with large limits":           {`{{ range loop -9223372036854775808 9223372036854775807 }}x{{ end }}`, "loop exceeds the limit of 1000000 iterations"},
		"recursion":                        {`{{ define "a" }}{{ template "a" . }}{{ end }}{{ template "a" . }}`, "one calls itself endlessly"},
		"recursion in blocks":              {`{{ define "a" }}` + nested(900, `{{if 1}}`, `{{ template "a" . }}`, `{{end}}`) + `{{ end }}{{ template "a" . }}`, "one calls itself endlessly"},
		"mutual recursion":                 {`{{ define "a" }}{{ template "b" . }}{{ end }}{{ define "b" }}{{ template "a" . }}{{ end }}{{ template "a" . }}`, "one calls itself endlessly"},
		"recursion that branches":          {`{{ define "a" }}{{ if lt (len .) 60 }}{{ template "a" (print . "x") }}{{ template "a" (print . "x") }}{{ end }}{{ end }}{{ template "a" "" }}`, "did not finish"},
		"parentheses":                      {"{{ " + nested(10_001, "(", "1", ")") + " }}", "parentheses are nested too deeply"},
		"allowed parentheses":              {"{{ " + nested(9_000, "(", "1", ")") + " }}", "-"},
		"blocks":                           {nested(100_000, "{{if 1}}", "", "{{end}}"), "blocks are nested"},
		"else if":                          {"{{if 0}}" + strings.Repeat("{{else if 0}}", 50_000) + "{{end}}", "blocks are nested"},
		"trimmed blocks":                   {nested(100_000, "{{- if 1 -}}", "", "{{- end -}}"), "blocks are nested"},
		"disguised blocks":                 {nested(50_000, "{{if(1)}}", "", "{{end}}"), "blocks are nested"},
		"blocks after spaces":              {nested(10_000, "{{"+strings.Repeat(" ", 50)+"\nwith\n1}}", "", "{{end}}"), "blocks are nested"},
		"actions":                          {strings.Repeat("{{1}}", 200_000), "more than 100000 actions"},
		"long text":                        {strings.Repeat("a", 5<<20), "exceeds the limit of 4 MB"},
		"long action":                      {"{{ print " + strings.Repeat("1 ", 100_000) + " }}", "-"},
		"long output":                      {`{{ $x := repeat 1000 "a" }}{{ range loop 20000 }}{{ $x }}{{ end }}`, "output exceeds the limit of 16 MB"},
		"doubling text":                    {`{{ $x := "a" }}{{ range loop 60 }}{{ $x = print $x $x }}{{ end }}`, "allocates more than"},
		"doubling lists":                   {`{{ $x := list 1 }}{{ range loop 60 }}{{ $x = list $x $x }}{{ end }}{{ $x }}`, "allocates more than"},
		"doubling scratch":                 {`{{ scratch.Set "a" "b" }}{{ range loop 60 }}{{ scratch.Set "a" (list (scratch.Get "a") (scratch.Get "a")) }}{{ end }}{{ scratch.Get "a" }}`, "allocates more than"},
		"cyclic map":                       {`{{ $x := dict }}{{ $_ := set $x "a" $x }}{{ $x }}`, "contains itself"},
		"cyclic scratch map":               {`{{ scratch.MapSet "m" "a" 1 }}{{ scratch.MapSet "m" "m" (scratch.Get "m") }}{{ scratch.Get "m" }}`, "contains itself"},
		"comparison of a cyclic map":       {`{{ scratch.MapSet "m" "a" 1 }}{{ scratch.MapSet "m" "m" (scratch.Get "m") }}{{ eq (scratch.Get "m") (scratch.Get "m") }}`, "contains itself"},
		"indent":                           {`{{ indent 1000000000000 "a" }}`, "allocates more than"},
		"indent many":                      {`{{ indent 1000000 (repeat 1000 "a\n") }}`, "allocates more than"},
		"nindent":                          {`{{ nindent 1000000000000 "a" }}`, "allocates more than"},
		"repeat":                           {`{{ repeat 1000000000000 "a" }}`, "allocates more than"},
		"negative repeat count":            {`{{ repeat -1 "a" }}`, "repeat: invalid arguments"},
		"until":                            {`{{ until 1000000000000 }}`, "allocates more than"},
		"untilStep":                        {`{{ untilStep 0 9223372036854775807 1 }}`, "allocates more than"},
		"seq":                              {`{{ seq 1000000000000 }}`, "allocates more than"},
		"seq down":                         {`{{ seq 0 -1000000000000 }}`, "allocates more than"},
		"seq with step":                    {`{{ seq 0 1 1000000000000 }}`, "allocates more than"},
		"printf":                           {`{{ printf "%1000000d%1000000d" 1 1 }}{{ printf (repeat 1000 "%1000000d") 1 }}`, "allocates more than"},
		"printf with stars":                {`{{ printf (repeat 1000 "%[1]*[1]d") 1000000 }}`, "allocates more than"},
		"printf that repeats one argument": {`{{ $x := repeat 1000000 "a" }}{{ printf (repeat 1000 "%[1]s") $x }}`, "allocates more than"},
		"replaceAll":                       {`{{ repeat 1000000 "a" | replaceAll "a" (repeat 1000000 "b") }}`, "allocates more than"},
		"replaceAll of the empty string":   {`{{ repeat 1000000 "a" | replaceAll "" (repeat 1000000 "b") }}`, "allocates more than"},
		"regexReplaceAll":                  {`{{ repeat 100000 "a" | regexReplaceAll "^.*$" (repeat 100000 "$0") }}`, "allocates more than"},
		"regular expression":               {`{{ regexMatch "((a{1000}){1000}){1000}" "a" }}`, "invalid regular expression"},
		"join":                             {`{{ join (repeat 1000000 "a") (splitList "" (repeat 1000000 "b")) }}`, "allocates more than"},
		"unlimited keys":                   {`{{ range loop 1000 }}{{ genPrivateKey "ed25519" }}{{ end }}`, "did not finish"},
		"deep JSON":                        {`{{ parseJSON (repeat 100000 "[") }}`, "invalid JSON"},
		"deeply nested lists":              {`{{ parseJSON (print (repeat 500 "[") (repeat 500 "]")) }}`, "contains itself"},
		"deep YAML":                        {`{{ parseYAML (print (repeat 9000 "[") (repeat 9000 "]")) }}`, "contains itself"},
		"YAML alias bomb":                  {`{{ parseYAML "a: &a [x,x,x,x,x,x,x,x,x]\nb: &b [*a,*a,*a,*a,*a,*a,*a,*a,*a]\nc: &c [*b,*b,*b,*b,*b,*b,*b,*b,*b]\nd: &d [*c,*c,*c,*c,*c,*c,*c,*c,*c]\ne: &e [*d,*d,*d,*d,*d,*d,*d,*d,*d]\nf: &f [*e,*e,*e,*e,*e,*e,*e,*e,*e]\ng: &g [*f,*f,*f,*f,*f,*f,*f,*f,*f]\nh: &h [*g,*g,*g,*g,*g,*g,*g,*g,*g]\n" }}`, ""},
		"UTF-16":                           {"\xff\xfea\x00", "save it as UTF-8"},
		"invalid UTF-8 in actions":         {"{{ \xff }}", "line 1"},
		"not a number":                     {`{{ 99999999999999999999 }}`, "line 1"},
		"division":                         {`{{ div 1 0 }}`, "div: invalid arguments"},
		"panic":                            {`{{ randInt 1 0 }}`, "randInt: invalid arguments"},
	} {
		t.Run(name, func(t *testing.T) {
			var before, after runtime.MemStats
			debug.FreeOSMemory()
			runtime.ReadMemStats(&before)
			began := time.Now()
			got, err := renderWithBudget(t.Context(), c.budget(), Template{Text: c.text}, shopEnvironment().World())
			took := time.Since(began)
			runtime.ReadMemStats(&after)
			t.Logf("%v, %d MB: %.300v", took.Round(time.Millisecond), (after.TotalAlloc-before.TotalAlloc)>>20, err)
			if c.want == "-" {
				if err != nil {
					t.Error(err)
				}
				return
			}
			if err == nil || !strings.Contains(err.Error(), c.want) || got.Text != nil {
				t.Errorf("gives %.100q and %v, want an error with %q", got.Text, err, c.want)
			}
			if grown := int64(after.Sys) - int64(before.Sys); grown > 300<<20 {
				t.Errorf("memory grew by %d MB, want at most 300", grown>>20)
			}
		})
	}
}
