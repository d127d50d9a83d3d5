package dotenv

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"strings"
	"testing"

	compose "github.com/compose-spec/compose-go/v2/dotenv"
	"github.com/sirupsen/logrus"
	"pgregory.net/rapid"
)

var testEnv = map[string]string{"HOST": "db", "EMPTY": "", "A": "from env"}

// values maps the source of a value to the result.
var values = map[string]string{
	`#alerts`:                "#alerts",
	`a#b # comment`:          "a#b",
	"a\t#b":                  "a\t#b",
	`  padded  `:             "padded",
	`${EMPTY-other}`:         "",
	`${EMPTY:-other}`:        "other",
	`${UNSET:-${HOST}}:80`:   "db:80",
	`${HOST:+x}${UNSET:+y}`:  "x",
	`${EMPTY+x}${EMPTY:+y}`:  "x",
	`${HOST:?required}`:      "db",
	`${HOST:-$UNSET}`:        "db",
	`${UNSET:-{"a":1}}`:      `{"a":1}`,
	`5$ or $$6 $1`:           "5$ or $6 $1",
	`'$HOST \n \' \\'`:       `$HOST \n ' \\`,
	`"\$HOST \n\a \" \\ \q"`: "$HOST \n\a \" \\ \\q",
	`"\0101"`:                "A",
	"\"a\r\nb\"":             "a\r\nb",
	"e\u0301\r":              "e\u0301",
}

func parseMap(text string) (map[string]string, error) {
	entries, err := Parse(text, testEnv)
	result := map[string]string{}
	for _, entry := range entries {
		result[entry.Key] = entry.Value
	}
	return result, err
}

func TestValues(t *testing.T) {
	for source, want := range values {
		if got, err := parseMap("KEY=" + source + "\n"); err != nil || got["KEY"] != want {
			t.Errorf("KEY=%s: got %q, %v; want %q", source, got["KEY"], err, want)
		}
	}
}

func TestErrorsOmitValues(t *testing.T) {
	for source, want := range map[string]string{
		"KEY=a$Secret":            "line 3: the value of KEY refers to an unset variable",
		"KEY=${Secret":            "line 3: the value of KEY has an invalid ${…} reference",
		"KEY=${Secret:?Secret}":   "line 3: the value of KEY requires a variable",
		"KEY='Secret\nOTHER=1":    "line 3: the value of KEY has no closing quote",
		"KEY='a\nb'Secret\nX=1\n": "line 4: the key has no value",
		"Secret":                  "line 3: the key has no value",
		"Secret+a=":               "line 3: expected KEY=VALUE",
	} {
		_, err := Parse("# comment\n\n"+source, nil)
		if err == nil || !strings.HasPrefix(err.Error(), want) || strings.Contains(err.Error(), "Secret") {
			t.Errorf("%q: got %v, want %s", source, err, want)
		}
	}
}

func TestLimits(t *testing.T) {
	doubling := "K0=xxxxxxxxxx\n"
	for i := range 40 {
		doubling += fmt.Sprintf("K%d=$K%d$K%[2]d\n", i+1, i)
	}
	for name, text := range map[string]string{
		"doubling": doubling,
		"copies":   "K=" + strings.Repeat("x", 1<<16) + strings.Repeat("\nC=$K", 100),
		"nesting":  "K=" + strings.Repeat("${U:-", 1000) + strings.Repeat("}", 1000),
		"entries":  strings.Repeat("K=\n", maxEntries+1),
		"size":     strings.Repeat("#", maxSize+1),
	} {
		if _, err := Parse(text, nil); err == nil || !strings.Contains(err.Error(), "the limit of") {
			t.Errorf("%s: %v, want a limit error", name, err)
		}
	}
}

// compareWithCompose requires Compose's result, or an error where Compose fails, warns of an unset
// variable, or accepts an entry without a key or without a value.
func compareWithCompose(text string) error {
	text += "\n" // Compose stores a final key without a value under the empty key
	got, err := parseMap(text)
	if errors.Is(err, errExpansion) || errors.Is(err, errNesting) {
		return nil
	}
	var log bytes.Buffer
	logrus.SetOutput(&log)
	want, composeErr := compose.ParseWithLookup(strings.NewReader(text), func(name string) (string, bool) {
		value, ok := testEnv[name]
		return value, ok
	})
	_, emptyKey := want[""]
	switch {
	case err == nil && composeErr == nil && log.Len() == 0 && maps.Equal(got, want):
	case err != nil && (composeErr != nil || emptyKey):
	case errors.Is(err, errUnset) && log.Len() > 0:
	case err != nil && strings.Contains(err.Error(), "the key has no value"):
	case err != nil && strings.Contains(err.Error(), "expected KEY=VALUE") && strings.Contains(text, "export"):
	default:
		return fmt.Errorf("%q: got %q, %v; Compose has %q, %v %s", text, got, err, want, composeErr, &log)
	}
	return nil
}

func TestMatchesCompose(t *testing.T) {
	pieces := rapid.SampledFrom([]string{"${", "${A", "${HOST", "${EMPTY", "${U", "${K", "$", "$K", "}", "}", "{",
		":-", "-", ":+", "+", ":?", "?", " ", "\t", "#", " #", `"`, "'", `\`, `\0`, "12", "n", "é", "\r", "\n", "\nK=", "\nexport B: "})
	rapid.Check(t, func(t *rapid.T) {
		for range 50 {
			quote := rapid.SampledFrom([]string{"", `"`, "'"}).Draw(t, "quote")
			value := strings.Join(rapid.SliceOfN(pieces, 0, 10).Draw(t, "value"), "")
			if err := compareWithCompose("K=1\nK=" + quote + value + quote); err != nil {
				t.Fatal(err)
			}
		}
	})
}

func FuzzMatchesCompose(f *testing.F) {
	for source := range values {
		f.Add("KEY=" + source)
	}
	f.Add("\ufeffexport a.b[0] = 1\r\nHOST\r\nc: '2' d=\"$c\" # comment\r\n")
	f.Fuzz(func(t *testing.T, text string) {
		if err := compareWithCompose(text); err != nil {
			t.Error(err)
		}
	})
}
