package volumecmd

import "testing"

func TestVolumeCopyDestination(t *testing.T) {
	for _, c := range []struct{ local, subpath, want string }{
		{t.TempDir(), "", "."},
		{t.TempDir(), "/www/", "www"},
		{"copy.go", "", "copy.go"},
		{"copy.go", "conf/", "conf/copy.go"},
		{"copy.go", "conf/app.ini", "conf/app.ini"},
		{"copy.go", "a/../../b", ""},
		{"missing", "", ""},
	} {
		if source, err := volumeCopySource(c.local, c.subpath); source.Name != c.want || (err != nil) != (c.want == "") {
			t.Errorf("%+v: %q, %v; want %q", c, source.Name, err, c.want)
		}
	}
}
