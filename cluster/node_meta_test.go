package cluster

import (
	"fmt"
	"reflect"
	"strings"
	"testing"
)

func TestDynamicNodeMetaOverridesStatic(t *testing.T) {
	text := func(s string) *string { return &s }
	m := NewNodeMeta(map[string]string{"rack": "1", "disk": "ssd"}, nil)
	for _, c := range []struct {
		change map[string]*string
		want   string
		hides  int // expected number of dynamic keys
	}{
		{map[string]*string{"rack": text("2"), "door": text("")}, "map[disk:ssd door: rack:2]", 2},
		{map[string]*string{"disk": nil, "door": nil, "none": nil}, "map[rack:2]", 2},
		{nil, "map[rack:2]", 2},
		{map[string]*string{"disk": text("hdd"), "rack": nil}, "map[disk:hdd]", 2},
	} {
		var err error
		if m, err = m.With(c.change); err != nil || fmt.Sprint(m.Meta) != c.want || len(m.Dynamic) != c.hides {
			t.Errorf("%v: %v, %v, %v, want %s", c.change, m.Meta, m.Dynamic, err, c.want)
		}
	}
	for _, key := range []string{"", "a=b", " a", "a}"} {
		if after, err := m.With(map[string]*string{key: text("x")}); CodeOf(err) != CodeInvalid || !reflect.DeepEqual(after, m) {
			t.Errorf("key %q: %v, want CodeInvalid and no change", key, err)
		}
	}
	if _, err := m.With(map[string]*string{"big": text(strings.Repeat("x", maxNodeMeta))}); CodeOf(err) != CodeTooLarge {
		t.Errorf("oversized meta: %v, want CodeTooLarge", err)
	}
}
