package sharespec

import (
	"fmt"
	"strings"
	"testing"
)

var cases = []struct{ location, options, want string }{
	{"nfs://NAS/volume1/docker/", "", "nfs://nas/volume1/docker [] :"},
	{"nfs://nas:/export", "", "nfs://nas/export [] :"},
	{"nas:/", "vers=4, rw,", "nfs://nas/ [vers=4 rw] :"},
	{"[fd00::1]:/export", "", "nfs://[fd00::1]/export [] :"},
	{":/my files", "addr=10.0.0.2,nolock,user", "nfs://10.0.0.2/my files [nolock] :"},
	{`\\nas\media\films`, "user=ann%s3cret", "smb://nas/media/films [] ann:s3cret"},
	{"//nas/media", "addr=10.0.0.2,username=ann,password=s3,,cret ,vers=3.0", "smb://10.0.0.2/media [vers=3.0] ann:s3,cret "},
	{"/mnt/cephfs/", "ro", "/mnt/cephfs [ro] :"},
	{":/export", "", "has no server"},
	{"nas", "", "must be nfs://"},
	{"ftp://nas/x", "", "must be nfs://"},
	{"smb://nas", "", "name the SMB share"},
	{"nfs://nas:2049/x", "", "without a user or port"},
	{"smb://ann:s3cret@nas/media", "", "must not contain a user"},
	{"smb://ann:s3cret/x@nas/media", "", "must not contain a user"},
	{"//nas/media", "credentials=/root/.smb", "credentials file"},
	{"//nas/media", "PASSWORD=s3cret", "plain text"},
	{"nas:/x", "bind", "not allowed"},
	{"/", "", "root directory"},
	{"/mnt/x", "noatime", "hosts mount a path themselves"},
}

func TestParse(t *testing.T) {
	for _, c := range cases {
		spec, err := Parse(c.location, c.options)
		if err != nil {
			if !strings.Contains(err.Error(), c.want) || strings.Contains(err.Error(), "s3cret") {
				t.Errorf("Parse(%q, %q) fails with %q, want %q and no password", c.location, c.options, err, c.want)
			}
			continue
		}
		if got := fmt.Sprintf("%s %v %s:%s", spec.String(), spec.Options, spec.Username, spec.Password); got != c.want {
			t.Errorf("Parse(%q, %q) = %q, want %q", c.location, c.options, got, c.want)
		}
	}
}

func FuzzParse(f *testing.F) {
	for _, c := range cases {
		f.Add(c.location, c.options)
	}
	f.Fuzz(func(t *testing.T, location, options string) {
		spec, err := Parse(location, options)
		if err != nil {
			return
		}
		again, err := Parse(spec.String(), spec.Options...)
		if strings.TrimSpace(spec.Path) == spec.Path && (err != nil || !again.Equal(&spec.Share) || again.Password != "") {
			t.Errorf("%+v is read back as %+v, %v", spec, again, err)
		}
	})
}
