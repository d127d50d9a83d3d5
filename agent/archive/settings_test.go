package archive

import "testing"

func TestParseSettings(t *testing.T) {
	for text, want := range map[string]string{
		"A=x\nB=secret":                       "x",
		"A=x\rB=secret\r":                     "x",
		"\ufeffexport\ta = x \r\n":            "x",
		"\xff\xfeA\x00=\x00x\x00\r\x00\n\x00": "x",
		"# caf\xe9\nA=x":                      "x",
		"A=x # note":                          "x",
		"A= # note":                           "",
		`A="x" # "note"`:                      "x",
		"A='x # y'":                           "x # y",
		`A=#x#$y\z==`:                         `#x#$y\z==`,
		"A=two words":                         "two words",
		`A="x"y"`:                             `x"y`,
		"A: x=":                               "x=",
		"A=http://host:9000":                  "http://host:9000",
		"export A=x AWS_B=secret":             "x",
		`export A="x"; export AWS_B="secret"`: "x",
		"# A=x":                               "fallback",
	} {
		if got := ParseSettings([]byte(text), func(string) string { return "fallback" })("A"); got != want {
			t.Errorf("%q: A = %q, want %q", text, got, want)
		}
	}
	for text, want := range map[string]string{"A=x AWS_B=y": "y", "A=x # AWS_B=y": "", "# A=x AWS_B=y": ""} {
		if got := ParseSettings([]byte(text), func(string) string { return "" })("AWS_B"); got != want {
			t.Errorf("%q: AWS_B = %q, want %q", text, got, want)
		}
	}
}
