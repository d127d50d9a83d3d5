package netrule

import (
	"fmt"
	"strings"
	"testing"
)

func TestParsePorts(t *testing.T) {
	for text, want := range map[string]Ports{
		"tcp/5432": {TCP, 5432, 5432}, "udp/8000-8100": {UDP, 8000, 8100}, "sctp": {SCTP, 1, 65535},
		"5432": {}, "tcp/": {}, "tcp/0": {}, "tcp/65536": {}, "tcp/9-8": {}, "tcp/8-": {}, "icmp": {},
	} {
		if got, err := ParsePorts(text); got != want || (err == nil) == (want == Ports{}) {
			t.Errorf("%q is %v (%v), want %v", text, got, err, want)
		}
	}
}

func TestParseRanges(t *testing.T) {
	for text, want := range map[string]string{ // a range, then its exceptions
		"10.1.2.3/16":                                   "[[10.1.0.0 10.1.255.255]]",
		"0.0.0.0/0 128.0.0.0/1 10.0.0.0/8":              "[[0.0.0.0 9.255.255.255] [11.0.0.0 127.255.255.255]]",
		"10.0.0.0/8 10.1.0.0/16 10.0.0.0/9 10.0.0.0/24": "[[10.128.0.0 10.255.255.255]]",
		"10.0.0.0/8 10.0.0.0/8":                         "[]",
		"fd00::/126 fd00::1/128":                        "[[fd00:: fd00::] [fd00::2 fd00::3]]",
		"10.0.0.0/16 10.0.0.0/8":                        "not inside",
		"0.0.0.0/0 ::/64":                               "not inside",
		"10.0.0.1":                                      "CIDR notation",
	} {
		fields := strings.Fields(text)
		if got := fmt.Sprint(ParseRanges(fields[0], fields[1:])); !strings.Contains(got, want) {
			t.Errorf("%s: got %s, want %s", text, got, want)
		}
	}
}
