package volumecmd

import (
	"reflect"
	"strings"
	"testing"

	"github.com/cluster/cluster/jobspec"
)

func TestParseSize(t *testing.T) {
	for text, want := range map[string]int64{"10GB": 1e10, "10g": 1e10, "1.5 GiB": 3 << 29, "512MiB": 512 << 20, "100": 100, "7B": 7, "2T": 2e12,
		"": -1, "GB": -1, "-1GB": -1, "1XB": -1, "1IB": -1, "1GBB": -1, "9999999P": -1, "1 2": -1} {
		got, err := parseSize(text)
		if err != nil {
			got = -1
		}
		if got != want {
			t.Errorf("%q is %d, want %d", text, got, want)
		}
	}
}

func TestExampleVolumeIsValid(t *testing.T) {
	text, err := jobspec.Object(jobspec.File{Name: "volume.hcl", Text: []byte(exampleVolume)}, reflect.TypeFor[volumeFile](), "volume")
	if err != nil || !strings.Contains(string(text), `"Name":"data"`) {
		t.Errorf("got %s, %v; want a volume named data", text, err)
	}
}

func FuzzSize(f *testing.F) {
	for _, text := range []string{"10GB", "1.5 GiB", "1e3", "0x1p4", "infB", "nan", "-0", ".5k", "9999999P"} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if n, err := parseSize(text); n < 0 || err != nil && n != 0 {
			t.Errorf("parseSize(%q) = %d, %v; want at least 0, and 0 on error", text, n, err)
		}
	})
}
