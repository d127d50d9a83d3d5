package linegrep

import (
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// checkAgainstRegexp compares the matching lines with those that package regexp finds.
func checkAgainstRegexp(t *testing.T, expression, text string) *Matcher {
	t.Helper()
	re, wantErr := regexp.Compile(expression)
	m, err := Compile(expression)
	if (err == nil) != (wantErr == nil) {
		t.Fatalf("%q: got error %v, want %v", expression, err, wantErr)
	}
	if err != nil {
		return nil
	}
	var got, want []string
	for line := range strings.Lines(text) {
		if line = strings.TrimSuffix(line, "\n"); re.MatchString(line) {
			want = append(want, line)
		}
	}
	for start, end := range m.Lines([]byte(text)) {
		got = append(got, text[start:end])
	}
	if !slices.Equal(got, want) {
		t.Errorf("%q: got %.200q, want %.200q", expression, got, want)
	}
	return m
}

func FuzzMatchesLikeRegexp(f *testing.F) {
	const text = "GET /a 200 12ms\n\nERROR: pool exhausted\nterror\nStraße \u212aelvin\r\n\xff bad byte\nGET /b 503 1200ms"
	for _, expression := range []string{"", "^$", "pool", "(?i)error", `\berror`, `\Berror`, `\d{4}ms$`, "^GET .* 5", "200|exhausted",
		`ms\n`, `\nERROR`, `s\s+E`, "(?s)ms.", "(?i)kelvin", "a.e", `\x{fffd}`, "(?m)^t", "(pool)?x*", "[^a-z]$", "(GET)+ /b", `rror\b`, "^rror", "("} {
		f.Add(expression, text)
		f.Add(expression, text+"\n")
	}
	f.Fuzz(func(t *testing.T, expression, text string) { checkAgainstRegexp(t, expression, text) })
}

func TestExpressionWithManyStatesStaysWithinLimit(t *testing.T) {
	random, text := rand.New(rand.NewPCG(1, 2)), make([]byte, 20_000)
	for i := range text {
		if text[i] = "ab"[random.IntN(2)]; i%100 == 99 {
			text[i] = '\n'
		}
	}
	if m := checkAgainstRegexp(t, "a[ab]{12}$", string(text)); len(m.dfa.states) > maxStates {
		t.Errorf("got %d states, want at most %d", len(m.dfa.states), maxStates)
	}
}
