package testreport

import (
	"strings"
	"testing"
)

func TestSummaryRepeatsFailureOutput(t *testing.T) {
	run := goTest(t, `func TestA(t *testing.T) {
			t.Run("sub", func(t *testing.T) {
				t.Errorf("wrong sum %01000d", 1)
				for i := 0; i < 100; i++ { t.Log("noise") }
				t.Log("last line")
			})
		}
		func TestB(t *testing.T) { t.Error("beyond the limit") }`)
	out, _ := summarize(t, Summary{Excerpts: 1}, run)
	_, summary, found := strings.Cut(out, "\nOutput of example TestA/sub:\n")
	if !found {
		t.Fatalf("no excerpt of the failed subtest:\n%s", out)
	}
	for _, want := range []string{"wrong sum", "[76 lines omitted]", "last line"} {
		if !strings.Contains(summary, want) {
			t.Errorf("the excerpt lacks %q:\n%s", want, summary)
		}
	}
	for _, unwanted := range []string{"beyond the limit", strings.Repeat("0", excerptWidth)} {
		if strings.Contains(summary, unwanted) {
			t.Errorf("the excerpt contains %q:\n%s", unwanted, summary)
		}
	}
	if !strings.HasSuffix(summary, "\n0 passed, 3 failed, 0 skipped\n") {
		t.Errorf("the totals are not the last line:\n%s", summary)
	}
}
