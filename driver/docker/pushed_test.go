package docker

import (
	"strings"
	"testing"

	"github.com/cluster/cluster/driver/image"
)

// TestPushedNamesAreDistinct checks that a task without servers cannot get a pushed image with a
// similar name.
func TestPushedNamesAreDistinct(t *testing.T) {
	names, id := map[string]string{}, strings.Repeat("a", 64)
	for _, one := range [][2]string{{"shop", "app:1"}, {"shop", "app:1-rc"}, {"Shop", "app:1"}, {"default", "app:1"}, {"shop", "registry.example/library/app:1"},
		{"shop", "app:" + strings.Repeat("x", 127) + "1"}, {"shop", "app:" + strings.Repeat("x", 127) + "2"}} {
		ref, err := image.Parse(one[1])
		if err != nil {
			t.Fatal(err)
		}
		name := pushedNamePrefix(one[0], ref)
		if whole, err := image.Parse(name + id); err != nil || whole.String() != name+id {
			t.Errorf("%v: %v, %v; want a valid, canonical name", one, whole, err)
		}
		names[name] = strings.Join(one[:], " ")
	}
	if len(names) != 7 {
		t.Errorf("%d distinct names, want 7", len(names))
	}
	for name, one := range names {
		for prefix, other := range names {
			if one != other && strings.HasPrefix(name+id, prefix) {
				t.Errorf("the name of %s has the prefix of %s", one, other)
			}
		}
	}
}
