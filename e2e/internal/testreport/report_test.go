package testreport

import (
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/cluster/cluster/internal/testhost"
)

// goTest runs the real `go test -json` on a module with one test file and returns its output.
func goTest(t *testing.T, body string) string {
	t.Helper()
	dir := t.TempDir()
	for name, text := range map[string]string{
		"go.mod":    "module example\n",
		"a_test.go": "package example\nimport \"testing\"\n" + body,
	} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	cmd := exec.CommandContext(t.Context(), "go", "test", "-json", "-vet=off")
	cmd.Dir = dir
	out, err := cmd.CombinedOutput()
	if len(out) == 0 {
		t.Fatalf("go test printed nothing: %v", err)
	}
	return string(out)
}

// summarize returns the progress output followed by the summary, and whether the runs passed.
func summarize(t *testing.T, s Summary, runs ...string) (string, bool) {
	t.Helper()
	var out strings.Builder
	report := New(&out)
	for _, run := range runs {
		if err := report.Read(strings.NewReader(run)); err != nil {
			t.Fatal(err)
		}
	}
	ok := report.WriteSummary(&out, s)
	return out.String(), ok
}

func TestReportsRealRuns(t *testing.T) {
	for _, c := range []struct {
		name, body string
		ok         bool
		want       []string
	}{
		{"pass and skip", `func TestA(t *testing.T) { t.Log("quiet") }
			func TestB(t *testing.T) { t.Log("quiet"); t.Skip("needs root") }`,
			true, []string{"ok    example", "1  needs root\n          example TestB\n", "\n1 passed, 0 failed, 1 skipped\n"}},
		{"failure", `func TestA(t *testing.T) { t.Parallel(); t.Log("quiet") }
			func TestB(t *testing.T) { t.Parallel(); t.Error("wrong sum") }`,
			false, []string{"=== FAIL: example TestB", "wrong sum", "\n1 passed, 1 failed, 0 skipped\n"}},
		{"panic in a goroutine", `func TestA(t *testing.T) { go func() { panic("boom") }(); <-t.Context().Done() }`,
			false, []string{"panic: boom", "Failed:\n  example TestA\n"}},
		{"compile error", `func TestA(t *testing.T) { missing() }`,
			false, []string{"undefined: missing", "example did not build"}},
		{"early return in TestMain", `func TestA(t *testing.T) {}
			func TestMain(m *testing.M) {}`,
			false, []string{"without running the tests", "failed outside its tests"}},
		{"failure in TestMain", `func TestA(t *testing.T) {}
			func TestMain(m *testing.M) { m.Run(); panic("leak") }`,
			false, []string{"panic: leak", "failed outside its tests"}},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			out, ok := summarize(t, Summary{}, goTest(t, c.body))
			if ok != c.ok || strings.Contains(out, "quiet") {
				t.Errorf("passed = %v, want %v and no output of passing tests:\n%s", ok, c.ok, out)
			}
			for _, want := range c.want {
				if !strings.Contains(out, want) {
					t.Errorf("output lacks %q:\n%s", want, out)
				}
			}
		})
	}
}

// Runs in which TestA passes in 1 s and TestB has the named outcome.
const (
	startB = `{"Action":"start","Package":"p"}
{"Action":"pass","Package":"p","Test":"TestA","Elapsed":1}
{"Action":"run","Package":"p","Test":"TestB"}
`
	passB = startB + `{"Action":"pass","Package":"p","Test":"TestB","Elapsed":2.5}
{"Action":"pass","Package":"p"}
`
	failB = startB + `{"Action":"fail","Package":"p","Test":"TestB"}
{"Action":"fail","Package":"p"}
`
	skipB = startB + `{"Action":"output","Package":"p","Test":"TestB","Output":"    a_test.go:3: needs root\n"}
{"Action":"output","Package":"p","Test":"TestB","Output":"    testscript.go:609: WORK=$WORK\n"}
{"Action":"skip","Package":"p","Test":"TestB"}
{"Action":"pass","Package":"p"}
`
)

func TestMergesRuns(t *testing.T) {
	strict := Summary{Strict: true, ExpectedSkips: []string{"q TestB", "p Test"}}
	fast := Summary{Strict: true, WithoutSlow: true}
	slowB := strings.Replace(skipB, "needs root", testhost.SlowReason, 1)
	for _, c := range []struct {
		name    string
		summary Summary
		runs    []string
		ok      bool
		want    string
	}{
		{"skipped everywhere", strict, []string{skipB, skipB}, false, "p TestB must not be skipped: needs root"},
		{"allowed skip", Summary{Strict: true, ExpectedSkips: []string{"p TestB"}}, []string{skipB}, true, "1 passed, 0 failed, 1 skipped"},
		{"slow test in a fast tier", fast, []string{skipB, slowB}, true, "`make test-all`: 1\n\n1 passed, 0 failed, 0 skipped"},
		{"other skip in a fast tier", fast, []string{skipB}, false, "p TestB must not be skipped"},
		{"slow test in a slow tier", strict, []string{slowB}, false, "p TestB must not be skipped: slow test"},
		{"skipped in one run", strict, []string{passB, skipB}, true, "2 passed, 0 failed, 0 skipped"},
		{"a later pass does not hide a failure", strict, []string{failB, passB}, false, "1 passed, 1 failed"},
		{"truncated run", strict, []string{startB}, false, "Failed:\n  p TestB\n"},
		{"unmatched pattern", Summary{Run: "TestA|TestB/c"}, []string{passB}, false, "-run TestB/c matches no test"},
		{"pattern below a skipped test", Summary{Run: "TestA|TestB/c"}, []string{skipB}, true, "0 failed"},
		{"failed stage", Summary{OtherFailures: []string{"stage check"}}, []string{passB}, false, "2 passed, 1 failed"},
		{"empty run", strict, []string{""}, false, "no test ran"},
		{"plain text", strict, []string{"go: no such flag\n"}, false, "go: no such flag\n"},
		{"slowest", Summary{Slowest: 1}, []string{passB}, true, "slowest tests:\n     2.5s  p TestB\n\n"},
	} {
		t.Run(c.name, func(t *testing.T) {
			if out, ok := summarize(t, c.summary, c.runs...); ok != c.ok || !strings.Contains(out, c.want) {
				t.Errorf("passed = %v, want %v and %q in:\n%s", ok, c.ok, c.want, out)
			}
		})
	}
}

func FuzzRead(f *testing.F) {
	for _, seed := range []string{passB, failB, skipB, startB, "{", `{"Action":"skip","Test":"T"}`} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, run string) {
		report := New(io.Discard)
		if err := report.Read(strings.NewReader(run)); err != nil {
			t.Fatal(err)
		}
		if len(report.active) > 0 {
			t.Errorf("%d tests are still running after the end of the input", len(report.active))
		}
		report.WriteSummary(io.Discard, Summary{Slowest: 3, Strict: true})
	})
}
