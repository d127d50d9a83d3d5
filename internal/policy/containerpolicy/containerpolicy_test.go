package containerpolicy

import (
	"strings"
	"testing"
)

func TestOnlyReadOnlyTimeZoneFilesAreHarmless(t *testing.T) {
	for mount, want := range map[string]bool{
		"/etc/localtime:ro":                    true,
		"/etc//timezone:ro,rprivate":           true,
		"/usr/share/zoneinfo:ro":               true,
		"/usr/share/zoneinfo/Europe/Berlin:ro": true,
		"/etc/localtime:":                      false,
		"/etc/localtime:ro,rw":                 false,
		"/etc/localtime:ro,Z":                  false,
		"/usr/share/zoneinfo:ro,rshared":       false,
		"/usr/share/zoneinfo/../../../etc:ro":  false,
		"/usr/share/zoneinfo-other:ro":         false,
		"etc/localtime:ro":                     false,
	} {
		source, modes, _ := strings.Cut(mount, ":")
		if got := IsTimeZoneMount(source, strings.Split(modes, ",")); got != want {
			t.Errorf("%s: got %t, want %t", mount, got, want)
		}
	}
}

func TestAllowCapsSettingKeepsTheAllowedOnes(t *testing.T) {
	got := AllowCapsSetting([]string{"CHOWN", "kill"}, []string{"CAP_NET_ADMIN", "chown", "net_admin", "sys_time"})
	if want := `allow_caps = ["chown", "kill", "net_admin", "sys_time"]`; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
	if missing := MissingCaps([]string{"ALL"}, DefaultCaps()); missing != nil {
		t.Errorf("all lacks %v, want nothing", missing)
	}
}
