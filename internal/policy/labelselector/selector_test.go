package labelselector

import (
	"reflect"
	"strings"
	"testing"
)

func TestMatches(t *testing.T) {
	labels := map[string]string{"app": "web", "example.org/tier": "a", "empty": ""}
	for text, want := range map[string]bool{
		"": true, "app": true, "!app": false, "!other": true, "empty=": true, "other=": false,
		"app=web": true, "app == web": true, "app=db": false, "app!=db": true, "other!=db": true, "app!=web": false,
		"example.org/tier in (b, a),app": true, "example.org/tier notin (a,b)": false, "other notin (a)": true,
		"other in (a)": false, "app=web,other": false,
	} {
		s, err := Parse(text)
		if err != nil || s.Matches(labels) != want {
			t.Errorf("%q: got %v and the error %v, want %v", text, s.Matches(labels), err, want)
		}
	}
}

func TestParseRefusesInvalidSelectors(t *testing.T) {
	for _, text := range []string{"a,", "=b", "a=b=c", "a in b", "a in (b", "a has (b)", "a b", "!a=b", "a/b/c", "-a",
		"a=" + strings.Repeat("b", 64), strings.Repeat("a,", maxLength) + "a"} {
		if s, err := Parse(text); err == nil {
			t.Errorf("%.40q: got %v, want an error", text, s)
		}
	}
}

func FuzzParse(f *testing.F) {
	f.Add("a=b,c notin (d,),!e,f in ()")
	f.Fuzz(func(t *testing.T, text string) {
		if s, err := Parse(text); err == nil && len(s.String()) <= maxLength {
			if again, err := Parse(s.String()); err != nil || !reflect.DeepEqual(again, s) {
				t.Errorf("%q is read as %v with the error %v, want %v", s.String(), again, err, s)
			}
		}
	})
}
