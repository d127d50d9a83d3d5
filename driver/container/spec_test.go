package container

import (
	"slices"
	"strings"
	"testing"
)

func TestCapabilities(t *testing.T) {
	for _, c := range []struct{ add, drop, want string }{
		{"", "", strings.Join(DefaultCapabilities(), " ")},
		{"", "all", ""},
		{"net_admin", "ALL", "NET_ADMIN"},
		{"CAP_SYS_TIME", "all", "SYS_TIME"},
		{"chown", "chown", "CHOWN AUDIT_WRITE DAC_OVERRIDE FOWNER FSETID KILL MKNOD NET_BIND_SERVICE NET_RAW SETFCAP SETGID SETPCAP SETUID SYS_CHROOT"},
		{"all", strings.Join(allCapabilities[1:], " "), "CHOWN"},
	} {
		got, err := Capabilities(strings.Fields(c.add), strings.Fields(c.drop))
		want := strings.Fields(c.want)
		slices.Sort(want)
		if err != nil || !slices.Equal(got, want) {
			t.Errorf("add %q, drop %q: got %v, %v; want %v", c.add, c.drop, got, err, want)
		}
	}
	if _, err := Capabilities([]string{"fly"}, nil); err == nil || !strings.Contains(err.Error(), `"FLY"`) {
		t.Errorf("unknown capability: error = %v, want one that names it", err)
	}
}

func TestSpecCheck(t *testing.T) {
	for _, c := range []struct {
		box  Spec
		want string
	}{
		{Spec{Layers: []string{"/a"}, Scratch: "/b"}, ""},
		{Spec{Root: "/a"}, ""},
		{Spec{}, "no root"},
		{Spec{Root: "/a", Scratch: "/b"}, "two roots"},
		{Spec{Layers: []string{"/a"}}, "no writable layer"},
		{Spec{Root: "/"}, `"/"`},
		{Spec{Root: "/a/../b"}, `"/a/../b"`},
		{Spec{Layers: []string{"a"}, Scratch: "/b"}, `"a"`},
		{Spec{Root: "/a", Capabilities: []string{"FLY"}}, "FLY"},
	} {
		err := c.box.Check()
		if (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("%+v: %v, want %q", c.box, err, c.want)
		}
	}
}
