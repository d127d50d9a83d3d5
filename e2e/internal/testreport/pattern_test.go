package testreport

import (
	"strings"
	"testing"
)

func TestUnmatchedAlternativesAreFound(t *testing.T) {
	names := []string{"TestA", "TestB", "TestB/low_mtu", "TestB/low_mtu/x"}
	for pattern, want := range map[Pattern]string{
		"":                  "",
		"TestA|B/low mtu":   "",
		"/mtu/x":            "",
		"Test[A|C]":         "",
		"Test(A|C)+":        "",
		"TestC":             "TestC",
		"TestA|TestC":       "TestC",
		"TestB/drain":       "TestB/drain",
		"TestA/low_mtu":     "TestA/low_mtu",
		`TestA\|TestB`:      `TestA\|TestB`,
		"^Test(A|C.*|B)$":   "^Test(C.*)$",
		"B/^(low.*|drain)$": "B/^(drain)$",
	} {
		if got := strings.Join(pattern.Unmatched(names), " "); got != want {
			t.Errorf("%q: unmatched are %q, want %q", pattern, got, want)
		}
	}
}

func TestPatternBelowATest(t *testing.T) {
	for pattern, want := range map[Pattern]Pattern{
		"":                          "",
		"TestB/x":                   "",
		"TestA/x|TestA":             "",
		"^TestA$/x|TestB/y|A/(y|z)": "x|(y|z)",
		"/x/y":                      "x/y",
	} {
		if got := pattern.Below("TestA"); got != want {
			t.Errorf("%q below TestA is %q, want %q", pattern, got, want)
		}
	}
}

func TestLastRunFlagCounts(t *testing.T) {
	for args, want := range map[string]Pattern{"-skip A": "", "-run": "", "-run A -v": "A", "-run A --run=B=1": "B=1", "-test.run C": "C"} {
		if got := RunPattern(strings.Fields(args)); got != want {
			t.Errorf("%s: the pattern is %q, want %q", args, got, want)
		}
	}
}

func FuzzPattern(f *testing.F) {
	for _, seed := range []string{"A|B/c", "^Test(A|B)$/[|/]", `\`, ")|("} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if got := strings.Join(splitPattern(text, '|'), "|"); got != text {
			t.Errorf("the alternatives of %q join to %q", text, got)
		}
		if len(Pattern(text).Unmatched(nil)) == 0 {
			t.Errorf("%q matches although there is no test", text)
		}
		Pattern(text).Below("TestA/b")
	})
}
