package cmd

import "testing"

func TestVolumeCopyDestination(t *testing.T) {
	for _, c := range []struct{ local, subpath, want string }{
		{"testdata", "", "."},
		{"testdata", "/www/", "www"},
		{"volume_copy.go", "", "volume_copy.go"},
		{"volume_copy.go", "conf/", "conf/volume_copy.go"},
		{"volume_copy.go", "conf/app.ini", "conf/app.ini"},
		{"volume_copy.go", "a/../../b", ""},
		{"missing", "", ""},
	} {
		if source, err := volumeCopySource(c.local, c.subpath); source.Name != c.want || (err != nil) != (c.want == "") {
			t.Errorf("%+v: %q, %v", c, source.Name, err)
		}
	}
}
