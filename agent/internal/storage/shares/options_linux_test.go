package shares

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

func TestMountCallsTranslateNFSOptions(t *testing.T) {
	const defaults = "hard,nosharecache,lookupcache=positive,addr=192.0.2.1,"
	for _, test := range []struct {
		options, address string
		hasStatd         bool
		flags            string
		want             []string
	}{
		{"", "192.0.2.1", false, "[nosuid nodev]", []string{defaults + "vers=4.2", defaults + "vers=4.1", defaults + "vers=4.0", defaults + "vers=3,nolock"}},
		{"nfsvers=4", "192.0.2.1", false, "[nosuid nodev]", []string{defaults + "vers=4.2", defaults + "vers=4.1", defaults + "vers=4.0"}},
		{"vers=4 minorversion=1", "192.0.2.1", false, "[nosuid nodev]", []string{"minorversion=1," + defaults + "vers=4"}},
		{"vers=3", "192.0.2.1", true, "[nosuid nodev]", []string{defaults + "vers=3"}},
		{"vers=3 lock", "192.0.2.1", false, "[nosuid nodev]", []string{"lock," + defaults + "vers=3"}},
		{"vers=4.1 ro suid _netdev x-systemd.automount", "192.0.2.1", false, "[ro suid nodev]", []string{defaults + "vers=4.1"}},
		{"vers=4.1 soft lookupcache=none", "2001:db8::1", false, "[nosuid nodev]", []string{"soft,lookupcache=none,nosharecache,addr=2001:db8::1,proto=tcp6,vers=4.1"}},
	} {
		share := &cluster.Share{Type: cluster.ShareNFS, Server: "nas", Path: "/export", Options: strings.Fields(test.options)}
		var got []string
		for _, call := range mountCalls(share, api.ShareCredentials{}, netip.MustParseAddr(test.address), test.hasStatd) {
			if got = append(got, call.data); call.source != "nas:/export" || call.filesystem != "nfs" || fmt.Sprint(call.flags) != test.flags {
				t.Errorf("options %q: got the call %+v, want the flags %s", test.options, call, test.flags)
			}
		}
		if fmt.Sprint(got) != fmt.Sprint(test.want) {
			t.Errorf("options %q:\n got %q\nwant %q", test.options, got, test.want)
		}
	}
}

func TestMountCallsTranslateSMBAccounts(t *testing.T) {
	const defaults, open = "hard,nosharesock,mfsymlinks,", "file_mode=0777,dir_mode=0777,noperm,"
	for _, test := range []struct{ options, user, password, want string }{
		{"guest", "", "", defaults + open + "ip=192.0.2.1,username=guest,password="},
		{"", "a,b", ",c d,,", defaults + open + "ip=192.0.2.1,username=a,,b,password=,,c d,,,,"},
		{"", "OFFICE/alice", "p", defaults + open + "domain=OFFICE,ip=192.0.2.1,username=alice,password=p"},
		{"uid=1000", "alice", "p", "uid=1000," + defaults + "ip=192.0.2.1,username=alice,password=p"},
	} {
		share := &cluster.Share{Type: cluster.ShareSMB, Server: "nas", Path: "/media/films", Options: strings.Fields(test.options)}
		got := mountCalls(share, api.ShareCredentials{Username: test.user, Password: test.password}, netip.MustParseAddr("192.0.2.1"), false)
		if len(got) != 1 || got[0].source != "//nas/media/films" || got[0].filesystem != "cifs" || got[0].data != test.want {
			t.Errorf("user %q with options %q:\n got %+v\nwant %s", test.user, test.options, got, test.want)
		}
	}
}
