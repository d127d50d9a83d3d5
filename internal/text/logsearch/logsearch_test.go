package logsearch

import (
	"errors"
	"io"
	"net/http/httptest"
	"net/url"
	"reflect"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
)

func TestQuerySurvivesURLParameters(t *testing.T) {
	want := Query{Jobs: []string{"a", "b/c"}, Project: "p", Group: "g", Task: "t", Alloc: cluster.ID{1}, AllocPrefix: "01", Stream: "stderr",
		Since: 1, Until: 2, Grep: `a&b\d{0,1000}`, Tail: 3, TailEach: true, Positions: true}
	if got, err := ParseQuery(want.Values()); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, %v, want %+v", got, err, want)
	}
}

func TestInvalidQueriesAreRejected(t *testing.T) {
	for _, text := range []string{"", "job=", "job=a&since=x", "job=a&tail=-1", "job=a&since=2&until=1", "job=a&type=both",
		"job=a&grep=[", "job=a&alloc=12", "job=a&positions=maybe", "job=a&grep=" + strings.Repeat("x", maxGrepBytes+1),
		"job=a&grep=" + strings.Repeat("(.?){1000}", 100)} {
		values, _ := url.ParseQuery(text)
		if _, err := ParseQuery(values); cluster.CodeOf(err) != cluster.CodeInvalid {
			t.Errorf("%.40q: got %v, want an invalid request", text, err)
		}
	}
}

func readAll(text string) (lines []Line, err error) {
	for in := NewReader(strings.NewReader(text)); ; {
		line, err := in.Next()
		if err != nil {
			return lines, err
		}
		lines = append(lines, line)
	}
}

// FuzzWire checks that any text is sent unchanged, that a response that is cut off is an error, and
// that no response makes the reader panic.
func FuzzWire(f *testing.F) {
	for _, seed := range []string{"", `{"End":true}`, " two  spaces \r", "\xff\x00", "7 1 x\n", "{\"Source\":{}}\n-1 1 x\n"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		readAll(text)
		want := Line{Source: &Source{Job: "web"}, Time: 5, Text: strings.ReplaceAll(text, "\n", "")}
		response := httptest.NewRecorder()
		out := NewWriter(response)
		if err := errors.Join(out.Keepalive(), out.Line(want), out.End()); err != nil {
			t.Fatal(err)
		}
		whole := response.Body.String()
		if got, err := readAll(whole); err != io.EOF || !reflect.DeepEqual(got, []Line{want}) {
			t.Errorf("got %+v, %v, want %+v", got, err, want)
		}
		if _, err := readAll(whole[:len(whole)-1]); cluster.CodeOf(err) != cluster.CodeUnavailable {
			t.Errorf("cut off: got %v, want an interruption", err)
		}
	})
}
