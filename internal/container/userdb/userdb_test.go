package userdb

import (
	"strings"
	"testing"
)

func TestMalformedLinesAreNotRoot(t *testing.T) {
	passwd := "# comment\n+::::::\nshort:x\nbad:x:abc:5::/:\nlong:x:9:9:" + strings.Repeat("x", 1<<17) + "\n" +
		"root:x:0:0::/root:/bin/sh\n app:x:1000:1001::/home/app:\r\n"
	for query, want := range map[string]string{"0": "root", "app": "app", "1000": "app", "short": "", "bad": "", "7": ""} {
		if got, _ := FindUser(passwd, query); got.Name != want {
			t.Errorf("FindUser(%q) = %q, want %q", query, got.Name, want)
		}
	}
	if gid, _ := GroupID("staff:x\nstaff:x::app\nstaff:x:50\n", "staff"); gid != 50 {
		t.Errorf("GID of staff = %d, want 50", gid)
	}
}
