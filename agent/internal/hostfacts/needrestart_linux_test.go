package hostfacts

import (
	"testing"
	"testing/fstest"
)

func TestNeedrestartExceptionsAreRecognized(t *testing.T) {
	for snippet, want := range map[string]bool{
		``: true,
		`$nrconf{override_rc}{qr(^cluster-tasks)} = 0;`:      false,
		`$nrconf{override_rc}{qr(^cluster-tasks)} = 1;`:      true,
		`# $nrconf{override_rc}{qr(^cluster-tasks)} = 0;`:    true,
		`$nrconf{override_rc}{qr(^cluster\.service)} = 0;`:   true,
		`$nrconf{override_rc} = { qr(^(db|cluster)) => 0 };`: false,
		`push @{$nrconf{blacklist_rc}}, qr/^cluster/;`:       false,
		`$nrconf{restart} = 'l';`:                            false,
		`$nrconf{restart} = 'l'; $nrconf{restart} = 'a';`:    true,
	} {
		root := fstest.MapFS{
			"etc/needrestart/needrestart.conf": {Data: []byte("$nrconf{override_rc} = {\n qr(^other) => 0,\n};")},
			"etc/needrestart/conf.d/a.conf":    {Data: []byte(snippet)},
		}
		if needrestartStopsTasks(root) {
			t.Errorf("%s: reported although needrestart is not installed", snippet)
		}
		root["usr/sbin/needrestart"] = &fstest.MapFile{}
		if got := needrestartStopsTasks(root); got != want {
			t.Errorf("%s: got %v, want %v", snippet, got, want)
		}
	}
}
