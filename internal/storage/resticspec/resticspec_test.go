package resticspec

import (
	"slices"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
)

// The backup guide shows how to derive these by hand, and existing repositories depend on them.
func TestNamesAndPasswordsNeverChange(t *testing.T) {
	v := &cluster.Volume{ID: cluster.ID{0x1a, 0x2b, 0x3c, 0x4d}, Namespace: "default", Name: "shop_data",
		BackupHistory: &cluster.BackupHistory{Predecessors: []cluster.VolumePredecessor{{ID: cluster.ID{1}}}}}
	if got, want := Repositories(v), []string{"cluster-index", "default_shop_data-01000000", "default_shop_data-1a2b3c4d"}; !slices.Equal(got, want) {
		t.Errorf("repositories = %q, want %q", got, want)
	}
	const want = "f216ce7b7bf97e992bf7a096934367e74a20f19fb90c257ca71591703af3fdf3" // from sha256sum
	if got := Password("default_shop_data-1a2b3c4d", "open sesame"); got != want {
		t.Errorf("password = %s, want %s", got, want)
	}
}

func TestSupportedVersions(t *testing.T) {
	for version, want := range map[string]bool{"0.14.0": false, "0.16.5": false, "0.17.0": true, "0.18.1-dev": true, "1.0": true, "": false} {
		if got := IsSupported(version); got != want {
			t.Errorf("IsSupported(%q) = %v, want %v", version, got, want)
		}
	}
}

// locationErrors has a part of the error, or "" for a valid location.
var locationErrors = map[string]string{
	"rest:https://nas:8000/cluster":       "",
	"rest:http://nas":                     "",
	"rest:nas/cluster":                    "must be rest:https://",
	"rest:https://nas/?token=hunter2":     "must be rest:https://",
	"rest:https://me:hunter2@nas/":        "contains credentials",
	"sftp:backup@nas:/srv/cluster":        "",
	"sftp:me@example.org@nas:cluster":     "",
	"sftp://backup@[::1]:2222//srv":       "",
	"sftp://backup:hunter2@nas//srv":      "needs a key",
	"sftp:backup:hunter2@nas:/srv":        "must be sftp:USER@HOST",
	"sftp:backup@nas":                     "must be sftp:USER@HOST",
	"sftp:backup@nas:~/cluster":           "must be sftp:USER@HOST",
	"sftp:-oProxyCommand=touch:/srv":      "must be sftp:USER@HOST",
	"sftp://backup@-oProxyCommand//srv":   "must be sftp:USER@HOST",
	"sftp:a@b@-oProxyCommand=touch@c:/x/": "must be sftp:USER@HOST",
}

func TestLocationsAreChecked(t *testing.T) {
	for location, want := range locationErrors {
		err := CheckLocation(location)
		if (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("CheckLocation(%q) = %v, want %q", location, err, want)
		}
	}
}

func FuzzCheckLocation(f *testing.F) {
	for location := range locationErrors {
		f.Add(location)
	}
	f.Fuzz(func(t *testing.T, location string) {
		if err := CheckLocation(location); err != nil && strings.Contains(err.Error(), "hunter2") {
			t.Errorf("the error quotes the location: %v", err)
		}
	})
}
